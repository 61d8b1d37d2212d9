//! XEP-0388 and XEP-0386: authentication and resource binding in one step.

use rookery_stanza::ClientId;

use super::*;
use crate::{GrantedFastToken, SaslCondition};

const SASL2: &str = "xmlns='urn:xmpp:sasl:2'";

fn authenticate(inside: &str) -> String {
    format!(
        "<authenticate {SASL2} mechanism='SCRAM-SHA-1'><initial-response>biws</initial-response>\
         {inside}</authenticate>"
    )
}

fn bind(inside: &str) -> String {
    authenticate(&format!("<bind xmlns='urn:xmpp:bind:0'>{inside}</bind>"))
}

fn granted(resource: Option<&str>) -> StreamInput {
    StreamInput::Sasl(SaslReply::Success {
        data: Some(b"v=1".to_vec()),
        jid: BareJid::parse(ACCOUNT).unwrap(),
        grants: Sasl2SuccessDetails {
            client: Some(ClientId::new([7; 16])),
            resource: resource.map(str::to_owned),
            token: Some(GrantedFastToken {
                token: "t".to_owned(),
                expiry: 0,
            }),
        },
    })
}

fn success(identity: &str, bound: &str) -> String {
    format!(
        "<success {SASL2}><additional-data>dj0x</additional-data>\
         <authorization-identifier>{identity}</authorization-identifier>{bound}\
         <token xmlns='urn:xmpp:fast:0' expiry='1970-01-01T00:00:00Z' token='t'/></success>"
    )
}

fn failure(condition: &str) -> String {
    format!(
        "<failure {SASL2}><{condition} xmlns='{}'/></failure>",
        ns::SASL
    )
}

#[test]
fn sasl2_and_inline_features_are_offered_only_over_tls_xep0388_xep0386() {
    let offered = "<authentication xmlns='urn:xmpp:sasl:2'><mechanism>SCRAM-SHA-1</mechanism>\
        <mechanism>PLAIN</mechanism><inline><bind xmlns='urn:xmpp:bind:0'><inline>\
        <feature var='urn:xmpp:carbons:2'/></inline></bind><sm xmlns='urn:xmpp:sm:3'/><fast xmlns='urn:xmpp:fast:0'>\
        <mechanism>HT-SHA-256-EXPR</mechanism></fast></inline>\
        <upgrade xmlns='urn:xmpp:sasl:upgrade:0'>UPGR-SCRAM-SHA-256</upgrade></authentication>";
    assert!(TestStream::secure().feed(CLIENT_HEADER).contains(offered));
    let mut clear = TestStream::clear();
    assert!(!clear.feed(CLIENT_HEADER).contains("urn:xmpp:sasl:2"));
    assert_error(&clear.feed(&authenticate("")), "not-authorized");
}

#[test]
fn success_comes_with_features_and_without_a_new_stream_xep0388() {
    let mut test = TestStream::greeted();
    assert_eq!(
        test.feed(&authenticate("")),
        "[start SCRAM-SHA-1 Some(\"n,,\")]"
    );
    assert_eq!(
        test.handle(granted(None)),
        format!("[authenticated {ACCOUNT}]")
    );
    let output = test.feed("");
    let features = "<stream:features><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/>";
    let expected = success(ACCOUNT, "") + features;
    assert!(output.starts_with(&expected), "{output}");
    assert_eq!(test.feed(BIND), "[bind None]");
    test.handle(bound("balcony"));
    assert!(test.stream.is_bound());
}

#[test]
fn a_resource_is_bound_before_success_xep0386() {
    let mut test = TestStream::greeted();
    test.feed(&bind(
        "<tag>Awesome</tag><enable xmlns='urn:xmpp:carbons:2'/>",
    ));
    test.handle(granted(Some("made")));
    assert_eq!(
        test.feed("<presence/>"),
        "[bind2 Some(\"Awesome/made\") carbons=true enable=false]"
    );
    let output = test.handle(bound("Awesome/made"));
    let jid = format!("{ACCOUNT}/Awesome/made");
    let expected = success(&jid, "<bound xmlns='urn:xmpp:bind:0'/>") + "<stream:features>";
    assert!(output.starts_with(&expected), "{output}");
    assert!(
        !output.contains("xmpp-bind'"),
        "nothing is left to bind: {output}"
    );
    assert!(output.ends_with("[stanza <presence/>]"), "{output}");
}

#[test]
fn client_without_a_user_agent_id_gets_a_random_resource_xep0386() {
    let mut test = TestStream::greeted();
    test.feed(&bind(""));
    test.handle(granted(None));
    assert_eq!(
        test.feed(""),
        "[bind2 Some(\"id2\") carbons=false enable=false]"
    );
}

#[test]
fn a_refused_resource_leaves_the_client_authenticated_xep0386() {
    let mut test = TestStream::greeted();
    test.feed(&bind(""));
    test.handle(granted(None));
    test.feed("");
    let refused = StreamInput::BindRefused(rookery_stanza::Condition::ResourceConstraint.into());
    let output = test.handle(refused);
    assert!(output.starts_with(&success(ACCOUNT, "")), "{output}");
    assert_eq!(test.feed(BIND), "[bind None]");
}

/// An element of stream management.
fn sm_element(name: &'static str) -> Element {
    Element::new(name, ns::STREAM_MANAGEMENT)
}

#[test]
fn stream_management_is_enabled_with_the_resource_xep0386_xep0198() {
    let mut test = TestStream::greeted();
    test.feed(&bind("<enable xmlns='urn:xmpp:sm:3' resume='true'/>"));
    test.handle(granted(Some("made")));
    assert_eq!(
        test.feed(""),
        "[bind2 Some(\"made\") carbons=false enable=true]"
    );
    let output = test.handle(StreamInput::Bound {
        jid: Jid::parse(&format!("{ACCOUNT}/made")).unwrap(),
        outcomes: vec![sm_element("enabled")],
    });
    let bound = "<bound xmlns='urn:xmpp:bind:0'><enabled xmlns='urn:xmpp:sm:3'/></bound>";
    assert!(
        output.starts_with(&success(&format!("{ACCOUNT}/made"), bound)),
        "{output}"
    );
}

#[test]
fn inline_client_state_applies_to_the_new_session_xep0386_xep0352() {
    let mut test = TestStream::greeted();
    test.feed(&bind("<inactive xmlns='urn:xmpp:csi:0'/>"));
    test.handle(granted(Some("made")));
    test.feed("");
    let output = test.handle(bound("made"));
    assert!(
        output.ends_with("</stream:features>[nonza inactive]"),
        "{output}"
    );
}

fn resuming() -> TestStream {
    let resume = "<resume xmlns='urn:xmpp:sm:3' h='1' previd='x'/><bind xmlns='urn:xmpp:bind:0'/>";
    let mut test = TestStream::greeted();
    test.feed(&authenticate(resume));
    test.handle(granted(Some("made")));
    assert_eq!(test.feed(""), "[resume x]");
    test
}

#[test]
fn inline_resumption_succeeds_without_stream_features_xep0198() {
    let mut test = resuming();
    assert_eq!(
        test.handle(resumed()),
        success(
            &format!("{ACCOUNT}/balcony"),
            "<resumed xmlns='urn:xmpp:sm:3'/>"
        )
    );
    assert_eq!(test.feed("<presence/>"), "[stanza <presence/>]");
}

#[test]
fn failed_inline_resumption_falls_back_to_binding_xep0198() {
    let mut test = resuming();
    assert_eq!(
        test.handle(StreamInput::ResumeRefused(sm_element("failed"))),
        "[bind2 Some(\"made\") carbons=false enable=false]"
    );
    let outcomes = "<failed xmlns='urn:xmpp:sm:3'/><bound xmlns='urn:xmpp:bind:0'/>";
    let output = test.handle(bound("made"));
    let expected = success(&format!("{ACCOUNT}/made"), outcomes) + "<stream:features>";
    assert!(output.starts_with(&expected), "{output}");
}

#[test]
fn challenges_responses_and_tasks_alternate_xep0388() {
    let mut test = TestStream::greeted();
    test.feed(&authenticate(""));
    assert_eq!(
        test.handle(StreamInput::Sasl(SaslReply::Challenge(b"r=1".to_vec()))),
        format!("<challenge {SASL2}>cj0x</challenge>")
    );
    let response = format!("<response {SASL2}>Yz1iaXdz</response>");
    assert_eq!(test.feed(&response), "[response \"c=biws\"]");
    let task = SaslReply::Continue {
        data: Some(b"v=1".to_vec()),
        task: "UPGR-SCRAM-SHA-256",
    };
    assert_eq!(
        test.handle(StreamInput::Sasl(task)),
        format!(
            "<continue {SASL2}><additional-data>dj0x</additional-data><tasks>\
             <task>UPGR-SCRAM-SHA-256</task></tasks></continue>"
        )
    );
    let next = format!("<next {SASL2} task='UPGR-SCRAM-SHA-256'/>");
    assert_eq!(test.feed(&next), "[next UPGR-SCRAM-SHA-256]");
    let salt = Element::new("salt", ns::SCRAM_UPGRADE);
    assert_eq!(
        test.handle(StreamInput::Sasl(SaslReply::TaskData(salt))),
        format!("<task-data {SASL2}><salt xmlns='urn:xmpp:scram-upgrade:0'/></task-data>")
    );
    let answer = format!("<task-data {SASL2}><hash xmlns='urn:xmpp:scram-upgrade:0'/></task-data>");
    assert_eq!(test.feed(&answer), "[task data]");
}

#[test]
fn client_can_retry_after_a_sasl2_failure_xep0388() {
    let mut test = TestStream::greeted();
    test.feed(&bind(""));
    let refused = StreamInput::Sasl(SaslReply::Failure {
        condition: SaslCondition::NotAuthorized,
        text: None,
        fatal: false,
        is_incompatible: false,
    });
    assert_eq!(test.handle(refused), failure("not-authorized"));
    assert_eq!(test.feed(AUTH), "[start SCRAM-SHA-1 Some(\"n,,\")]");
}

#[test]
fn abort_is_answered_by_aborted_xep0388() {
    let mut test = TestStream::greeted();
    test.feed(&authenticate(""));
    test.handle(StreamInput::Sasl(SaslReply::Challenge(Vec::new())));
    let abort = format!("<abort {SASL2}><text>no</text></abort>");
    assert_eq!(
        test.feed(&abort),
        "[abort]".to_owned() + &failure("aborted")
    );
}

#[test]
fn mechanisms_that_are_not_offered_and_bad_base64_fail_xep0388() {
    let other = authenticate("").replace("SCRAM-SHA-1", "CRAM-MD5");
    assert_eq!(
        TestStream::greeted().feed(&other),
        failure("invalid-mechanism")
    );
    let bad = authenticate("").replace("biws", "?");
    assert_eq!(
        TestStream::greeted().feed(&bad),
        failure("incorrect-encoding")
    );
}

#[test]
fn unrelated_input_during_an_exchange_closes_the_stream_xep0388() {
    let others = [
        "\n".to_owned(),
        "<presence/>".to_owned(),
        BIND.to_owned(),
        AUTH.to_owned(),
        authenticate(""),
        format!("<response xmlns='{}'/>", ns::SASL),
    ];
    for other in others {
        let mut test = TestStream::greeted();
        test.feed(&authenticate(""));
        test.handle(StreamInput::Sasl(SaslReply::Challenge(Vec::new())));
        assert_error(&test.feed(&other), "not-authorized");
    }
}

#[test]
fn line_feed_right_after_an_element_does_not_abort_the_exchange() {
    let mut test = TestStream::greeted();
    test.feed(&format!("{}\n", authenticate("")));
    let challenge = test.handle(StreamInput::Sasl(SaslReply::Challenge(Vec::new())));
    assert!(challenge.starts_with("<challenge"), "{challenge}");
    assert_eq!(test.feed(""), "");
    assert_error(&test.feed("\n"), "not-authorized");
}

#[test]
fn second_authentication_is_not_authorized_xep0388() {
    let mut test = TestStream::greeted();
    test.feed(&authenticate(""));
    test.handle(granted(None));
    test.feed("");
    assert_error(&test.feed(&authenticate("")), "not-authorized");
}

fn refusal(is_incompatible: bool) -> StreamInput {
    StreamInput::Sasl(SaslReply::Failure {
        condition: SaslCondition::NotAuthorized,
        text: None,
        fatal: false,
        is_incompatible,
    })
}

#[test]
fn refusals_that_test_no_credential_have_their_own_limit_s6_4_5() {
    for start in [AUTH.to_owned(), authenticate("")] {
        for (incompatible, guesses) in [(6, 4), (12, 4), (16, 0)] {
            let mut test = TestStream::greeted();
            for attempt in 0..incompatible + guesses {
                assert!(test.feed(&start).starts_with("[start"), "{attempt}");
                test.handle(refusal(attempt < incompatible));
            }
            assert_error(&test.feed(&start), "policy-violation");
        }
    }
}

#[test]
fn an_abort_excuses_only_an_unfinished_attempt_s6_4_5() {
    let abort = format!("<abort xmlns='{}'/>", ns::SASL);
    let mut test = TestStream::greeted();
    for (start, abort) in [
        (AUTH, &abort),
        (&authenticate(""), &format!("<abort {SASL2}/>")),
    ] {
        test.feed(start);
        test.handle(StreamInput::Sasl(SaslReply::Challenge(Vec::new())));
        test.feed(abort);
    }
    for _ in 0..4 {
        assert!(test.feed(AUTH).starts_with("[start"));
        test.handle(refusal(false));
        test.feed(&abort);
    }
    assert_error(&test.feed(AUTH), "policy-violation");
}

#[test]
fn sasl_and_sasl2_attempts_share_one_limit_s6_4_5() {
    let mut test = TestStream::greeted();
    for _ in 0..2 {
        test.feed(&authenticate("").replace("biws", "?"));
        test.feed(&AUTH.replace("biws", "?"));
    }
    assert_error(&test.feed(&authenticate("")), "policy-violation");
}

#[test]
fn a_header_from_another_domain_is_refused_inside_tls_xep0388() {
    let foreign = CLIENT_HEADER.replace("to=", "from='juliet@other.example' to=");
    assert_error(&TestStream::secure().feed(&foreign), "invalid-from");
}

#[test]
fn a_bound_client_may_send_large_stanzas_without_a_new_stream_s13_12() {
    let mut test = TestStream::greeted();
    test.feed(&bind(""));
    test.handle(granted(None));
    test.feed("");
    test.handle(bound("a"));
    let large = format!("<message><body>{}</body></message>", "x".repeat(20_000));
    assert!(test.feed(&large).starts_with("[stanza <message>"));
}
