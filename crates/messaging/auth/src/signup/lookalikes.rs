//! Detects usernames that can be mistaken for others (Unicode Technical Standard #39).

use rookery_abuse::BrokenSignupRule;
use rookery_stanza::BareJid;
use rookery_storage::SearchTerm;
use rookery_storage::access::KIND;
use unicode_normalization::UnicodeNormalization as _;
use unicode_security::MixedScript as _;

use super::SignupError;
use crate::accounts::AccountManager;
use crate::accounts::deleted::DELETED_NAME;
use crate::origin::exact_term;

/// The search field with the plain spelling of a name.
const PLAIN_NAME: &str = "plain_name";

impl AccountManager {
    /// Refuses a name that mixes scripts, or looks like that of a present or deleted account, an administrator or a
    /// reservation.
    pub(super) async fn check_lookalikes(
        &self,
        account: &BareJid,
        reserved: &[String],
    ) -> Result<(), SignupError> {
        let (name, host) = (account.local().unwrap_or_default(), account.domain());
        if mixes_scripts(name) {
            return Err(BrokenSignupRule::MixedScripts.into());
        }
        let plain = plain_spelling(name);
        let mut protected = self.administrator_names(host);
        protected.extend_from_slice(reserved);
        let mut is_taken = protected.iter().any(|it| plain_spelling(it) == plain);
        if let Ok(twin) = BareJid::from_parts(Some(&plain), host)
            && twin != *account
        {
            is_taken = is_taken
                || self.store.account_exists(&twin).await?
                || self.is_name_retired(&twin).await?
                || self.host_records(host).reservation(&twin).await?.is_some();
        }
        let terms = vec![exact_term(PLAIN_NAME, &plain)];
        let mut others = self.store.find_data(host, KIND, terms.clone(), 1).await?;
        if self.protects_deleted_names(host) {
            let deleted = self.store.find_data(host, DELETED_NAME, terms, 1).await?;
            others.extend(deleted.into_iter().filter(|(_, it)| it.name != name));
        }
        if is_taken || others.iter().any(|(other, _)| other != account) {
            return Err(BrokenSignupRule::Lookalike.into());
        }
        Ok(())
    }
}

/// The term under which look-alikes find an account. A name in its plain spelling needs none: they find it by its JID.
pub(crate) fn search_term(account: &BareJid) -> Option<SearchTerm> {
    let name = account.local()?;
    let plain = plain_spelling(name);
    (plain != name).then(|| exact_term(PLAIN_NAME, &plain))
}

/// The skeleton (UTS #39 §4), adjusted so that most ordinary names are their own: it has `O` for `0`, and `rn` for `m`.
fn plain_spelling(name: &str) -> String {
    let skeleton: String = unicode_security::skeleton(name).nfc().collect();
    skeleton.to_lowercase().replace("rn", "m")
}

/// Chinese, Japanese and Korean are commonly written with Latin letters among them (UTS #39 §5.2, "Highly Restrictive").
fn mixes_scripts(name: &str) -> bool {
    let non_ascii = name.replace(|it: char| it.is_ascii(), "");
    let scripts = non_ascii.resolve_script_set();
    !(name.is_single_script() || scripts.hanb || scripts.jpan || scripts.kore)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_names_of_any_script_pass() {
        let names = "anna.b_2-x+y müller nguyễn şükrü иван1990 σοφία محمد דוד प्रिया สมชาย 王伟 山田たろう 김민준 li王 ნინო ᏣᎳᎩ";
        for name in names.split(' ') {
            assert!(!mixes_scripts(name), "{name}");
        }
        for name in ["\u{430}dmin", "p\u{3b1}ypal", "ив\u{3b1}н", "王\u{430}b"] {
            assert!(mixes_scripts(name), "{name}");
        }
    }

    #[test]
    fn lookalikes_share_the_plain_spelling() {
        for (name, plain) in [
            ("admin", "admin"),
            ("adrnin", "admin"),
            ("r00t", "root"),
            ("a1ice", "alice"),
            ("\u{430}\u{441}\u{435}", "ace"),
            ("rené", "rené"),
        ] {
            assert_eq!(plain_spelling(name), plain);
        }
    }
}
