//! Parses the messages of a SCRAM client (RFC 5802 §7).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::ScramError;

/// SCRAM's `gs2-cbind-flag`: whether the client uses channel binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelBindingFlag<'a> {
    /// `n`: the client has no channel binding.
    Unsupported,
    /// `y`: the client has channel binding, and believes that the server has none.
    Unoffered,
    /// `p`: the client requires channel binding of the named type.
    Required(&'a str),
}

/// SCRAM's `client-first-message`, parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScramClientFirst<'a> {
    /// `gs2-header`, with its final comma.
    pub gs2_header: &'a str,
    /// The channel binding flag of the GS2 header.
    pub flag: ChannelBindingFlag<'a>,
    /// The decoded authorization identity of the GS2 header.
    pub authzid: Option<String>,
    /// `client-first-message-bare`: the message without its GS2 header.
    pub bare: &'a str,
    /// The decoded user name.
    pub username: String,
    /// The client's nonce.
    pub nonce: &'a str,
}

/// SCRAM's `client-final-message`, parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScramClientFinal<'a> {
    /// `client-final-message-without-proof`: the part of the message that the proof signs.
    pub without_proof: &'a str,
    /// The value of `c`: the GS2 header and the channel binding data in base 64.
    pub channel_binding: &'a str,
    /// The combined client and server nonce (attribute `r`).
    pub nonce: &'a str,
    /// The decoded client proof (attribute `p`).
    pub proof: Vec<u8>,
}

// === impl ScramClientFirst ===

impl<'a> ScramClientFirst<'a> {
    /// Reads the client's first message.
    pub fn parse(message: &'a [u8]) -> Result<Self, ScramError> {
        let message = text(message)?;
        let (flag, rest) = message.split_once(',').ok_or(ScramError::Syntax)?;
        let (authzid, bare) = rest.split_once(',').ok_or(ScramError::Syntax)?;
        let flag = match flag {
            "n" => ChannelBindingFlag::Unsupported,
            "y" => ChannelBindingFlag::Unoffered,
            required => ChannelBindingFlag::Required(binding_name(required)?),
        };
        let authzid = match authzid {
            "" => None,
            given => Some(saslname(attribute(given, 'a')?)?),
        };
        // The GS2 header is the part of the message before `client-first-message-bare` (RFC 5802
        // §7).
        let (gs2_header, _) = message
            .split_at_checked(message.len() - bare.len())
            .ok_or(ScramError::Syntax)?;
        let mut parts = bare.split(',');
        let username = saslname(attribute(next(&mut parts)?, 'n')?)?;
        let nonce = printable(attribute(next(&mut parts)?, 'r')?)?;
        parts.try_for_each(extension)?;
        Ok(Self {
            gs2_header,
            flag,
            authzid,
            bare,
            username,
            nonce,
        })
    }
}

// === impl ScramClientFinal ===

impl<'a> ScramClientFinal<'a> {
    /// Reads the client's final message.
    pub fn parse(message: &'a [u8]) -> Result<Self, ScramError> {
        let (without_proof, proof) = text(message)?.rsplit_once(',').ok_or(ScramError::Syntax)?;
        let mut parts = without_proof.split(',');
        let channel_binding = attribute(next(&mut parts)?, 'c')?;
        let nonce = printable(attribute(next(&mut parts)?, 'r')?)?;
        parts.try_for_each(extension)?;
        let proof = STANDARD
            .decode(attribute(proof, 'p')?)
            .map_err(|_| ScramError::Syntax)?;
        Ok(Self {
            without_proof,
            channel_binding,
            nonce,
            proof,
        })
    }
}

/// Decodes a SCRAM message, which must be UTF-8 without NUL.
fn text(message: &[u8]) -> Result<&str, ScramError> {
    std::str::from_utf8(message)
        .ok()
        .filter(|text| !text.contains('\0'))
        .ok_or(ScramError::Syntax)
}

/// Returns the next attribute of a SCRAM message. Fails on a mandatory extension (`m=`,
/// RFC 5802 §5.1).
fn next<'a>(parts: &mut impl Iterator<Item = &'a str>) -> Result<&'a str, ScramError> {
    let part = parts.next().ok_or(ScramError::Syntax)?;
    if part.starts_with("m=") {
        Err(ScramError::Extension)
    } else {
        Ok(part)
    }
}

/// Returns the value of the expected attribute: `name "=" 1*value-char`.
fn attribute(part: &str, name: char) -> Result<&str, ScramError> {
    part.strip_prefix(name)
        .and_then(|rest| rest.strip_prefix('='))
        .filter(|value| !value.is_empty())
        .ok_or(ScramError::Syntax)
}

/// Validates and ignores an optional SCRAM extension (RFC 5802 §5.1). It must not reuse an
/// attribute name that the RFC defines.
fn extension(part: &str) -> Result<(), ScramError> {
    let (name, value) = part.split_once('=').ok_or(ScramError::Syntax)?;
    match name {
        "m" => Err(ScramError::Extension),
        "a" | "n" | "r" | "c" | "s" | "i" | "p" | "v" | "e" => Err(ScramError::Syntax),
        _ if name.len() != 1 || value.is_empty() => Err(ScramError::Syntax),
        _ if name.bytes().all(|byte| byte.is_ascii_alphabetic()) => Ok(()),
        _ => Err(ScramError::Syntax),
    }
}

/// Parses the channel binding type from a flag of the form `"p=" cb-name`.
fn binding_name(flag: &str) -> Result<&str, ScramError> {
    let name = attribute(flag, 'p')?;
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'.' || byte == b'-';
    if name.bytes().all(allowed) {
        Ok(name)
    } else {
        Err(ScramError::Syntax)
    }
}

/// Unescapes a `saslname`: `=2C` is a comma and `=3D` an equals sign. Any other `=` is a syntax error.
fn saslname(value: &str) -> Result<String, ScramError> {
    let mut pieces = value.split('=');
    let mut name = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (sign, rest) = match piece.split_at_checked(2) {
            Some(("2C", rest)) => (',', rest),
            Some(("3D", rest)) => ('=', rest),
            _ => return Err(ScramError::Syntax),
        };
        name.push(sign);
        name.push_str(rest);
    }
    Ok(name)
}

/// Checks that a nonce is printable ASCII. It cannot contain a comma, which would have ended the attribute.
fn printable(value: &str) -> Result<&str, ScramError> {
    if value.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(value)
    } else {
        Err(ScramError::Syntax)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn first(message: &str) -> Result<ScramClientFirst<'_>, ScramError> {
        ScramClientFirst::parse(message.as_bytes())
    }

    fn last(message: &str) -> Result<ScramClientFinal<'_>, ScramError> {
        ScramClientFinal::parse(message.as_bytes())
    }

    #[test]
    fn client_first_message_is_parsed_into_its_fields() {
        let message = first("p=tls-exporter,a=o=2Cx,n=us=3Der,r=abc,x=1=2,Y=z").unwrap();
        assert_eq!(message.gs2_header, "p=tls-exporter,a=o=2Cx,");
        assert_eq!(message.flag, ChannelBindingFlag::Required("tls-exporter"));
        assert_eq!(message.authzid.as_deref(), Some("o,x"));
        assert_eq!(message.bare, "n=us=3Der,r=abc,x=1=2,Y=z");
        assert_eq!(message.username, "us=er");
        assert_eq!(message.nonce, "abc");
        assert_eq!(
            first("n,,n=a,r=b").unwrap().flag,
            ChannelBindingFlag::Unsupported
        );
        assert_eq!(
            first("y,,n=a,r=b").unwrap().flag,
            ChannelBindingFlag::Unoffered
        );
    }

    #[test]
    fn a_first_message_outside_of_the_syntax_of_rfc_5802_s7_is_refused() {
        for message in [
            "",
            "n",
            "n,",
            "n,,",
            "n,,n=user",
            "n,,r=abc,n=user",
            "n,,n=,r=abc",
            "n,,n=user,r=",
            "n,,n=user,r=a b",
            "n,,n=user,r=\u{e4}",
            "n,,n=us=er,r=abc",
            "n,,n=us=2c,r=abc",
            "n,,n=us=,r=abc",
            "n,,n=user\0,r=abc",
            "n,a=,n=user,r=abc",
            "n,b=x,n=user,r=abc",
            "N,,n=user,r=abc",
            "F,n,,n=user,r=abc",
            "p=,,n=user,r=abc",
            "p=a_b,,n=user,r=abc",
            "p,,n=user,r=abc",
            "n,,n=user,r=abc,",
            "n,,n=user,r=abc,x=",
            "n,,n=user,r=abc,xy=1",
            "n,,n=user,r=abc,1=1",
            "n,,n=user,r=abc,r=def",
            "n,,n=user,r=abc,n=other",
        ] {
            assert_eq!(first(message), Err(ScramError::Syntax), "{message:?}");
        }
        assert_eq!(
            ScramClientFirst::parse(b"n,,n=\xFF,r=abc"),
            Err(ScramError::Syntax)
        );
    }

    #[test]
    fn a_mandatory_extension_fails_the_exchange_as_rfc_5802_s5_1_demands() {
        for message in [
            "n,,m=x,n=user,r=abc",
            "n,,n=user,m=x,r=abc",
            "n,,n=user,r=abc,m=x",
        ] {
            assert_eq!(first(message), Err(ScramError::Extension), "{message}");
        }
        assert_eq!(last("c=biws,r=abc,m=x,p=AAAA"), Err(ScramError::Extension));
    }

    #[test]
    fn client_final_message_is_parsed_into_its_fields() {
        let message = last("c=biws,r=abc,x=1,p=AAEC").unwrap();
        assert_eq!(message.without_proof, "c=biws,r=abc,x=1");
        assert_eq!(message.channel_binding, "biws");
        assert_eq!(message.nonce, "abc");
        assert_eq!(message.proof, [0, 1, 2]);
    }

    #[test]
    fn a_final_message_outside_of_the_syntax_of_rfc_5802_s7_is_refused() {
        for message in [
            "",
            "c=biws,r=abc",
            "r=abc,c=biws,p=AAEC",
            "c=biws,p=AAEC",
            "c=biws,r=abc,p=",
            "c=biws,r=abc,p=AAE",
            "c=biws,r=abc,p=AAEC,x=1",
            "c=biws,r=abc,p=AAEC,p=AAEC",
            "c=biws,r=abc,p=AA EC",
            "c=biws,r=abc,p=AB==",
            "c=,r=abc,p=AAEC",
        ] {
            assert_eq!(last(message), Err(ScramError::Syntax), "{message:?}");
        }
    }

    proptest! {
        #[test]
        fn no_message_breaks_the_parsers(message in "[nypacrmx=,2CD3 -~\u{e4}\0]{0,60}") {
            drop(ScramClientFirst::parse(message.as_bytes()));
            drop(ScramClientFinal::parse(message.as_bytes()));
        }

        #[test]
        fn usernames_round_trip_through_escaping(name in "[^\0]{1,40}") {
            let encoded = name.replace('=', "=3D").replace(',', "=2C");
            let message = format!("n,a={encoded},n={encoded},r=abc");
            let read = ScramClientFirst::parse(message.as_bytes()).unwrap();
            prop_assert_eq!(&read.username, &name);
            prop_assert_eq!(read.authzid, Some(name));
        }
    }
}
