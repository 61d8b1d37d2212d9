//! RFC 3922 §3, RFC 7247 §6 and XEP-0106.

use super::jid;
use crate::{SipMappingError, UriScheme, jid_to_uri, uri_to_jid};

#[test]
fn jids_map_to_uris() {
    for (address, scheme, uri) in [
        (
            "juliet@a.example/balcony",
            UriScheme::Im,
            "im:juliet@a.example",
        ),
        (
            "juliet@a.example/balcony",
            UriScheme::Pres,
            "pres:juliet@a.example",
        ),
        (
            "juliet@a.example/my phone;1",
            UriScheme::Sip,
            "sip:juliet@a.example;gr=my%20phone%3B1",
        ),
        (
            r"r\26d\27s\2fq@a.example",
            UriScheme::Sip,
            "sip:r&d's/q@a.example",
        ),
        (
            r"a\40b\20c\3e@a.example",
            UriScheme::Sip,
            "sip:a%40b%20c%3E@a.example",
        ),
        (
            "#(1),;?@a.example",
            UriScheme::Sip,
            "sip:%23(1),;%3F@a.example",
        ),
        (
            "#(1),;?@a.example",
            UriScheme::Im,
            "im:%23%281%29%2C%3B?@a.example",
        ),
        (
            "jürgen@bücher.example",
            UriScheme::Sip,
            "sip:j%C3%BCrgen@xn--bcher-kva.example",
        ),
    ] {
        assert_eq!(jid_to_uri(&jid(address), scheme).as_deref(), Ok(uri));
    }
}

#[test]
fn uris_map_to_jids() {
    for (uri, address) in [
        ("im:romeo@b.example", "romeo@b.example"),
        ("PRES:Romeo@B.example", "romeo@b.example"),
        (
            "sip:j%C3%BCrgen@xn--bcher-kva.example",
            "jürgen@bücher.example",
        ),
        ("sip:o'neil&co/x@b.example", r"o\27neil\26co\2fx@b.example"),
        (
            "sip:romeo:secret@b.example:5060;transport=tcp;gr=a%20b?Subject=x",
            "romeo@b.example/a b",
        ),
        (
            "sip:+4930123;ext=1@b.example;user=phone",
            "+4930123;ext=1@b.example",
        ),
        ("sip:romeo@[2001:db8::1]:5060;gr", "romeo@[2001:db8::1]"),
    ] {
        assert_eq!(uri_to_jid(uri), Ok(jid(address)), "{uri}");
    }
}

#[test]
fn no_user_can_take_the_address_of_another() {
    assert_eq!(
        uri_to_jid("sip:o%5C27neil@b.example"),
        Ok(jid(r"o\5c27neil@b.example"))
    );
    assert_eq!(
        uri_to_jid("sip:a%5C2Fb@b.example"),
        Ok(jid(r"a\5c2fb@b.example"))
    );
    assert_eq!(
        uri_to_jid("sip:a%40c.example%2F@b.example"),
        Ok(jid(r"a\40c.example\2f@b.example"))
    );
    // A fullwidth "r", which a JID would normalise.
    assert_eq!(
        uri_to_jid("sip:%EF%BD%92omeo@b.example"),
        Err(SipMappingError::Address)
    );
    // The localparts `a\5cb` and `a\b` both unescape to `a\b`. Refuse the first, or two JIDs would share one URI.
    assert_eq!(
        jid_to_uri(&jid(r"a\5cb@a.example"), UriScheme::Sip),
        Err(SipMappingError::Address)
    );
}

#[test]
fn addresses_without_a_counterpart_are_refused() {
    for uri in [
        "sips:romeo@b.example",
        "tel:+4930123",
        "mailto:romeo@b.example",
    ] {
        assert_eq!(uri_to_jid(uri), Err(SipMappingError::Scheme), "{uri}");
    }
    for uri in [
        "sip:b.example",
        "sip:@b.example",
        "sip:%FF@b.example",
        "sip:a%0D%0Ab@b.example",
        "sip:%20a@b.example",
        "sip:a@b@c.example",
    ] {
        assert_eq!(uri_to_jid(uri), Err(SipMappingError::Address), "{uri}");
    }
    assert_eq!(
        jid_to_uri(&jid("a.example"), UriScheme::Sip),
        Err(SipMappingError::Address)
    );
}
