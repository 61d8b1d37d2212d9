//! ACME accounts and orders (RFC 8555 §7), and renewal information (RFC 9773).

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use instant_acme::{
    Account, AuthorizationStatus, ChallengeType, Error, Identifier, NewAccount, NewOrder, Order,
    OrderStatus, RetryPolicy,
};
use rookery_lifecycle::Clock;
use rookery_stanza::date;
use serde_json::Value;
use tokio::time::timeout;

use super::transport::AcmeHttpClient;
use super::{AcmeChallenges, AcmeConfig, AcmeError, IssuedCertificate, write_private};

/// How often to poll an ACME order while the CA validates the names, and again while it signs the certificate.
const POLLING: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(250))
    .backoff(1.25)
    .timeout(Duration::from_secs(5 * 60));

/// Timeout for a whole certificate order.
const ORDER_TIMEOUT: Duration = Duration::from_secs(15 * 60);

const ACCOUNT_DOES_NOT_EXIST: &str = "urn:ietf:params:acme:error:accountDoesNotExist";

/// An ACME client. A new one is created for each certificate order or renewal information request.
#[derive(Debug)]
pub(crate) struct AcmeClient {
    config: AcmeConfig,
    account_file: PathBuf,
    transport: AcmeHttpClient,
}

// === impl AcmeConfig ===

impl AcmeConfig {
    /// Whether the ACME account in this file belongs to a CA other than the configured one.
    pub(crate) fn is_foreign_account(&self, account_file: &Path) -> bool {
        let stored = std::fs::read(account_file).unwrap_or_default();
        let stored: Value = serde_json::from_slice(&stored).unwrap_or_default();
        let directory = stored.get("directory").and_then(Value::as_str);
        directory.is_some_and(|directory| directory != self.directory)
    }
}

// === impl AcmeClient ===

impl AcmeClient {
    /// Creates a client that keeps its ACME account in `account_file`.
    ///
    /// # Errors
    /// Fails if the CA certificates in `acme.ca`, or in the system's trust store, cannot be read.
    pub(crate) fn new(
        config: &AcmeConfig,
        account_file: PathBuf,
        clock: Clock,
    ) -> Result<Self, AcmeError> {
        Ok(Self {
            config: config.clone(),
            account_file,
            transport: AcmeHttpClient::new(config.ca.as_deref(), clock)?,
        })
    }

    /// How long the CA asked this client to wait when it refused a request (RFC 8555 §6.6).
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        self.transport.refused_for()
    }

    /// Orders a certificate for these ASCII names, and returns its key and chain as PEM.
    ///
    /// # Errors
    /// Fails if the order is refused or times out. The error includes the CA's reason, if it gives one.
    pub(crate) async fn order(
        &self,
        names: &[String],
        replaces: Option<&IssuedCertificate>,
        challenges: &AcmeChallenges,
    ) -> Result<String, AcmeError> {
        let order = Box::pin(self.run_order(names, replaces, challenges));
        let result = timeout(ORDER_TIMEOUT, order).await;
        challenges.0.lock().clear();
        if let Ok(Err(AcmeError::Authority(Error::Api(problem)))) = &result
            && problem.r#type.as_deref() == Some(ACCOUNT_DOES_NOT_EXIST)
        {
            // The CA no longer knows this ACME account. Delete its file, so that the next order registers a new one.
            std::fs::remove_file(&self.account_file).map_err(|error| self.file_error(error))?;
        }
        result.unwrap_or(Err(AcmeError::Timeout))
    }

    async fn run_order(
        &self,
        names: &[String],
        replaces: Option<&IssuedCertificate>,
        challenges: &AcmeChallenges,
    ) -> Result<String, AcmeError> {
        let mut order = self.new_order(names, replaces).await?;
        let validated = validate(&mut order, challenges).await;
        if !matches!(validated, Ok(OrderStatus::Ready)) {
            let reasons = failed_challenges(&mut order).await;
            return Err(match validated {
                _ if !reasons.is_empty() => AcmeError::Validation(reasons.join("; ")),
                Ok(_) => AcmeError::Validation("the authority gives no reason".to_owned()),
                Err(error) => error,
            });
        }
        let key = order.finalize().await?;
        let chain = order.poll_certificate(&POLLING).await?;
        Ok(format!("{key}\n{chain}"))
    }

    async fn new_order(
        &self,
        names: &[String],
        replaces: Option<&IssuedCertificate>,
    ) -> Result<Order, AcmeError> {
        let account = self.account().await?;
        let identifiers: Vec<_> = names.iter().cloned().map(Identifier::Dns).collect();
        // Tell the CA which certificate this order replaces, which can exempt the order from rate
        // limits (RFC 9773 §5). If the CA does not support that, or considers the certificate
        // already replaced, order again without naming it.
        if let Some(id) = replaces.and_then(|issued| issued.id.clone()) {
            match account
                .new_order(&NewOrder::new(&identifiers).replaces(id))
                .await
            {
                Ok(order) => return Ok(order),
                Err(error) if self.retry_after().is_some() => return Err(error.into()),
                Err(error) => {
                    tracing::debug!(%error, "the ACME CA refused the order as a replacement of the current certificate; retrying as a new order");
                }
            }
        }
        Ok(account.new_order(&NewOrder::new(&identifiers)).await?)
    }

    /// Loads the stored ACME account if it belongs to the configured CA, or else registers a new
    /// one.
    async fn account(&self) -> Result<Account, AcmeError> {
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        match std::fs::read(&self.account_file) {
            Ok(_) if self.config.is_foreign_account(&self.account_file) => {}
            Ok(stored) => {
                let stored = serde_json::from_slice(&stored);
                let stored = stored.map_err(|error| self.file_error(error.into()))?;
                return Ok(builder.from_credentials(stored).await?);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(self.file_error(error)),
        }
        let contact: Vec<&str> = self.config.contact.iter().map(String::as_str).collect();
        let wanted = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let created = builder.create(&wanted, self.config.directory.clone(), None);
        let (account, credentials) = created.await?;
        let json = serde_json::to_vec(&credentials).map_err(io::Error::from);
        let written = json.and_then(|json| write_private(&self.account_file, &json));
        written.map_err(|error| self.file_error(error))?;
        Ok(account)
    }

    fn file_error(&self, error: io::Error) -> AcmeError {
        AcmeError::File(self.account_file.clone(), error)
    }

    /// The authority's suggested renewal window, in Unix seconds (RFC 9773 §4.2). `None` if it offers none.
    ///
    /// # Errors
    /// When the authority does not answer, or the window is invalid.
    pub(crate) async fn renewal_window(
        &self,
        issued: &IssuedCertificate,
    ) -> Result<Option<Range<u64>>, AcmeError> {
        let directory = self.get_json(&self.config.directory).await?;
        let url = directory.get("renewalInfo").and_then(Value::as_str);
        let (Some(url), Some(id)) = (url, &issued.id) else {
            return Ok(None);
        };
        let url = format!("{}/{id}", url.trim_end_matches('/'));
        let window = suggested_window(&self.get_json(&url).await?);
        window.map(Some).ok_or(AcmeError::Invalid("renewal window"))
    }

    async fn get_json(&self, url: &str) -> Result<Value, AcmeError> {
        let response = self.transport.get(url).await?;
        if !response.status().is_success() {
            return Err(Error::Other(format!("{url}: {}", response.status()).into()).into());
        }
        Ok(serde_json::from_slice(response.body()).map_err(Error::from)?)
    }
}

/// Publishes the HTTP challenges of an order (RFC 8555 §8.3) and waits until the CA has validated them.
async fn validate(
    order: &mut Order,
    challenges: &AcmeChallenges,
) -> Result<OrderStatus, AcmeError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Valid {
            continue;
        }
        let name = authorization.identifier().to_string();
        let Some(mut challenge) = authorization.challenge(ChallengeType::Http01) else {
            let reason = format!("{name}: the authority offers no http-01 challenge");
            return Err(AcmeError::Validation(reason));
        };
        let proof = challenge.key_authorization().as_str().to_owned();
        challenges.0.lock().insert(challenge.token.clone(), proof);
        challenge.set_ready().await?;
    }
    Ok(order.poll_ready(&POLLING).await?)
}

/// The DNS names whose challenges failed, each with the CA's reason (RFC 8555 §8).
async fn failed_challenges(order: &mut Order) -> Vec<String> {
    let mut reasons = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        let Ok(state) = authorization.refresh().await else {
            break;
        };
        let errors = state.challenges.iter().filter_map(|it| it.error.as_ref());
        reasons.extend(errors.map(|error| format!("{}: {error}", state.identifier())));
    }
    reasons
}

fn suggested_window(info: &Value) -> Option<Range<u64>> {
    let time = |name: &str| {
        let millis = date::parse(info.get("suggestedWindow")?.get(name)?.as_str()?)?;
        u64::try_from(millis).ok()
    };
    let (start, end) = (time("start")?, time("end")?);
    (start < end).then_some(start / 1000..end.div_ceil(1000))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn renewal_window_must_end_after_its_start_rfc9773_s4_2() {
        let window = |start: &str, end: &str| {
            suggested_window(&json!({"suggestedWindow": {"start": start, "end": end}}))
        };
        let (early, late) = (
            "1970-01-02T00:00:00Z",
            "1970-01-03T01:00:00.123456789+01:00",
        );
        assert_eq!(window(early, late), Some(86_400..172_801));
        assert_eq!(window(late, early), None);
        assert_eq!(window(early, early), None);
        assert_eq!(window("", late), None);
    }
}
