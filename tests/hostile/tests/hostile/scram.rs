//! A SCRAM-SHA-256 client (RFC 5802, RFC 7677) with overridable fields. Its proof is always computed correctly,
//! so only the overridden field can cause a failure.

use std::error::Error;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use pbkdf2::pbkdf2_hmac_array;
use rookery_testkit::{Client, Server};
use sha2::{Digest as _, Sha256};

const SASL: &str = "urn:ietf:params:xml:ns:xmpp-sasl";
const NONCE: &str = "rOprNGfwEbeRWgbNEkqO";

/// The fields that the client sends in one SCRAM exchange.
#[derive(Clone, Debug)]
pub(crate) struct ScramAttempt {
    pub(crate) mechanism: &'static str,
    /// The GS2 header of the first message.
    pub(crate) header: &'static str,
    /// The GS2 header as repeated in the final message.
    pub(crate) repeated: &'static str,
    /// The data of the channel binding.
    pub(crate) data: Vec<u8>,
    /// A nonce for the final message, instead of the one from the server's challenge.
    pub(crate) nonce: Option<&'static str>,
}

// === impl ScramAttempt ===

impl ScramAttempt {
    /// Creates an untampered SCRAM attempt with this GS2 header and channel binding data.
    pub(crate) fn valid(header: &'static str, data: &[u8]) -> Self {
        Self {
            mechanism: if header.starts_with('p') {
                "SCRAM-SHA-256-PLUS"
            } else {
                "SCRAM-SHA-256"
            },
            header,
            repeated: header,
            data: data.to_vec(),
            nonce: None,
        }
    }

    /// Runs the exchange. Returns `success`, or the failure condition.
    pub(crate) async fn play(
        &self,
        client: &mut Client,
        user: &str,
    ) -> Result<String, Box<dyn Error>> {
        let bare = format!("n={user},r={NONCE}");
        let first = STANDARD.encode(format!("{}{bare}", self.header));
        let mechanism = self.mechanism;
        client
            .send(format!(
                "<auth xmlns='{SASL}' mechanism='{mechanism}'>{first}</auth>"
            ))
            .await?;
        let answer = client.element().await?;
        if answer.name() == "challenge" {
            let challenge = String::from_utf8(STANDARD.decode(answer.text().as_bytes())?)?;
            let last = STANDARD.encode(self.last(&bare, &challenge)?);
            client
                .send(format!("<response xmlns='{SASL}'>{last}</response>"))
                .await?;
            return Ok(verdict(&client.element().await?));
        }
        Ok(verdict(&answer))
    }

    /// Builds the `client-final-message` (RFC 5802 §3).
    fn last(&self, bare: &str, challenge: &str) -> Result<String, Box<dyn Error>> {
        let value = |name| {
            let mut parts = challenge.split(',');
            parts
                .find_map(|part| part.strip_prefix(name))
                .ok_or("a challenge that lacks something")
        };
        let salt = STANDARD.decode(value("s=")?)?;
        let password = Server::PASSWORD.as_bytes();
        let salted: [u8; 32] =
            pbkdf2_hmac_array::<Sha256, 32>(password, &salt, value("i=")?.parse()?);
        let client_key = mac(&salted, b"Client Key");
        let binding = STANDARD.encode([self.repeated.as_bytes(), &self.data].concat());
        let nonce = self.nonce.map_or_else(|| value("r="), Ok)?;
        let without_proof = format!("c={binding},r={nonce}");
        let message = format!("{bare},{challenge},{without_proof}");
        let signature = mac(&Sha256::digest(&client_key), message.as_bytes());
        let proof: Vec<u8> = client_key
            .iter()
            .zip(signature)
            .map(|(a, b)| a ^ b)
            .collect();
        Ok(format!("{without_proof},p={}", STANDARD.encode(proof)))
    }
}

fn mac(key: &[u8], text: &[u8]) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).unwrap();
    mac.update(text);
    mac.finalize().into_bytes().to_vec()
}

fn verdict(answer: &rookery_xml::Element) -> String {
    let condition = answer.children().next();
    match answer.name() {
        "failure" => condition.map_or("", rookery_xml::Element::name).to_owned(),
        name => name.to_owned(),
    }
}
