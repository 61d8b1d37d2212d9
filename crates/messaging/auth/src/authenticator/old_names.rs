//! Finds the account of a user whose former server prepared names by RFC 6122, and so stored `Straße` as `strasse`.

use rookery_stanza::BareJid;
use rookery_storage::StoreError;

use super::{Authenticator, LoginFailure};
use crate::identity::ClaimedIdentity;
use crate::login::SaslLogin;
use crate::mechanism::SaslMechanism;
use crate::metrics::LoginResult;

impl Authenticator {
    /// Points the claim and the running exchange at the account that the user name reaches.
    pub(crate) async fn resolve_claim(
        &self,
        login: &mut SaslLogin,
        claim: &mut ClaimedIdentity,
    ) -> Result<(), LoginFailure> {
        if let Some(old) = self.find_old_name(login, claim.account()).await?
            && let Some(exchange) = login.exchange_mut()
        {
            *claim = ClaimedIdentity::from_account(old);
            exchange.replace_claim(claim.clone());
        }
        Ok(())
    }

    /// The old spelling of a name, if only that has an account. The store reads do not depend on which accounts exist.
    pub(crate) async fn find_old_name(
        &self,
        login: &SaslLogin,
        typed: Option<&BareJid>,
    ) -> Result<Option<BareJid>, LoginFailure> {
        let Some((typed, old)) = typed.zip(typed.and_then(BareJid::nodeprep_form)) else {
            return Ok(None);
        };
        let is_external = login.offer().is_external(typed);
        // A certificate or bearer token for one name proves nothing about the other.
        if matches!(
            login.mechanism(),
            Some(SaslMechanism::External | SaslMechanism::OAuthBearer)
        ) || is_external != login.offer().is_external(&old)
        {
            return Ok(None);
        }
        let read = async {
            let exists = self.inner.store.account_exists(typed).await?;
            let (status, keys) = self.read_status_and_keys(Some(&old)).await?;
            // A directory may have both users, of whom one has not logged in yet.
            Ok::<_, StoreError>(!exists && keys.is_some() && (status.is_imported || !is_external))
        };
        let is_old = Box::pin(self.inner.lookups.run(read)).await.flatten();
        let is_old = is_old.map_err(|_| LoginFailure::temporary(LoginResult::StoreError))?;
        Ok(is_old.then_some(old))
    }
}
