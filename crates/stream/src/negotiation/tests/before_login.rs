//! Requests before authentication (XEP-0077).

use rookery_stanza::{Condition, StanzaError};

use super::*;

const ASK: &str = "<iq id='r1' type='get'><query xmlns='jabber:iq:register'/></iq>";

fn answer() -> Input {
    Input::Answered(Ok(Some(Element::new("query", "jabber:iq:register"))))
}

#[test]
fn a_request_that_the_host_answers_is_handed_out_and_answered_xep0077_s3_1_1() {
    let mut play = Play::greeted();
    assert_eq!(
        play.hears(ASK),
        "[before login Get(\"jabber:iq:register\")]"
    );
    let set = ASK.replace("'get'", "'set' to='im.example.com'");
    assert_eq!(play.hears(&set), "", "nothing is read in the meantime");
    assert_eq!(
        play.told(answer()),
        "<iq id='r1' type='result'><query xmlns='jabber:iq:register'/></iq>\
         [before login Set(\"jabber:iq:register\")]"
    );
    assert_eq!(
        play.told(Input::Answered(Err(StanzaError::new(Condition::Conflict)))),
        "<iq from='im.example.com' id='r1' type='error'><error type='cancel'>\
         <conflict xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>"
    );
    assert!(play.hears(AUTH).starts_with("[start"), "now it logs in");
}

#[test]
fn any_other_stanza_is_still_not_authorized_rfc6120_s4_3_5() {
    for stanza in [
        ASK.replace("jabber:iq:register", "jabber:iq:roster"),
        ASK.replace("'get'", "'result'"),
        ASK.replace("'get'", "'get' to='other.example'"),
        ASK.replace("iq id", "message id")
            .replace("/iq", "/message"),
    ] {
        assert_error(&Play::greeted().hears(&stanza), "not-authorized");
    }
}

#[test]
fn nothing_is_asked_without_tls_xep0077_s11() {
    let mut play = Play::clear();
    play.hears(HELLO);
    assert_error(&play.hears(ASK), "not-authorized");
}

#[test]
fn a_request_with_a_fault_of_its_own_is_told_so_and_may_come_again_rfc6120_s8_2_3() {
    let mut play = Play::greeted();
    for (request, id, condition) in [
        (ASK.replace("id='r1' ", ""), "", "bad-request"),
        (
            ASK.replace("id='r1' type='get'", "type='set'"),
            "",
            "bad-request",
        ),
        (ASK.replace("type='get'", ""), "r1", "bad-request"),
        (ASK.replace("'get'", "'register'"), "r1", "bad-request"),
        (ASK.replace("'get'", "'get' to='@'"), "r1", "jid-malformed"),
        (
            ASK.replace("</iq>", "<query xmlns='jabber:iq:register'/></iq>"),
            "r1",
            "bad-request",
        ),
    ] {
        let said = play.hears(&request);
        let begins = format!("<iq id='{id}' type='error'><error type='modify'><{condition} ");
        assert!(said.starts_with(&begins), "{request}: {said}");
    }
    assert!(play.hears(ASK).starts_with("[before login"));
}

#[test]
fn a_fault_of_what_is_not_answered_is_still_not_authorized_rfc6120_s4_3_5() {
    for stanza in [
        "<iq type='get'><query xmlns='jabber:iq:roster'/></iq>",
        "<iq type='result'><query xmlns='jabber:iq:register'/></iq>",
        "<iq type='get' to='other.example'><query xmlns='jabber:iq:register'/></iq>",
        "<iq type='get'/>",
        "<presence type='x'><query xmlns='jabber:iq:register'/></presence>",
    ] {
        assert_error(&Play::greeted().hears(stanza), "not-authorized");
    }
}

/// Together, these requests exceed every pre-authentication limit.
#[test]
fn one_stream_makes_any_number_of_accounts_xep0077_s3_1_1() {
    let mut play = Play::greeted();
    let set = ASK.replace("'get'", "'set'");
    for _ in 0..2000 {
        assert!(play.hears(ASK).starts_with("[before login"));
        play.told(answer());
        assert!(play.hears(&set).starts_with("[before login"));
        let said = play.told(Input::Answered(Ok(None)));
        assert_eq!(said, "<iq id='r1' type='result'/>");
        play.now += Duration::from_secs(100);
    }
    for _ in 0..2000 {
        play.hears(&set);
        let said = play.told(Input::Answered(Err(Condition::Conflict.into())));
        assert!(said.contains("<conflict"), "{said}");
    }
    assert!(play.hears(AUTH).starts_with("[start"), "now it logs in");
}

#[test]
fn nobody_keeps_a_connection_by_asking_again_and_again_xep0077_s3_1_1() {
    let mut play = Play::greeted();
    for _ in 0..10 {
        play.hears(ASK);
        play.told(answer());
        assert_eq!(play.waits(170), "");
    }
    play.hears(ASK);
    play.told(answer());
    assert_error(&play.waits(170), "connection-timeout");
}

#[test]
fn whom_a_client_says_that_it_is_does_not_count_rfc6120_s8_1_2_1() {
    let mut play = Play::greeted();
    let named = ASK.replace("'get'", "'set' from='juliet@im.example.com'");
    assert_eq!(
        play.hears(&named),
        "[before login Set(\"jabber:iq:register\")]"
    );
    assert!(
        play.told(answer())
            .starts_with("<iq id='r1' type='result'>")
    );
}

#[test]
fn a_form_may_be_filled_in_with_care_xep0077_s3_1() {
    let mut play = Play::greeted();
    play.hears(ASK);
    play.told(answer());
    assert_eq!(play.waits(170), "");
    assert!(play.hears(AUTH).starts_with("[start"));
}

#[test]
fn an_answer_that_comes_too_late_changes_nothing() {
    let mut play = Play::greeted();
    play.hears(ASK);
    assert_error(&play.waits(3600), "connection-timeout");
    assert_eq!(play.told(answer()), "");
}
