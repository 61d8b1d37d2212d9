//! XEP-0401, XEP-0379: invitation links and automatic approval.

use rookery_extension::FeatureAction;
use rookery_stanza::Condition;
use rookery_stanza::payload::data_form::DataForm;

use crate::fixture::{TestHost, montague, stanza};

const INVITE: &str =
    "<command xmlns='http://jabber.org/protocol/commands' node='urn:xmpp:invite#invite'/>";

/// Creates an invitation with the ad-hoc command, and returns its link and expiry time.
fn invite(fixture: &TestHost) -> (String, String) {
    let answer = fixture.set_on_host(INVITE).unwrap().unwrap().unwrap();
    let form = answer.children().find_map(DataForm::parse).unwrap();
    let text = |name| form.value(name).unwrap().to_owned();
    (text("uri"), text("expire"))
}

fn token(link: &str) -> &str {
    let (_, token) = link.split_once("preauth=").unwrap();
    token.split(';').next().unwrap()
}

fn request(fixture: &TestHost, token: &str) -> Option<Vec<FeatureAction>> {
    let request = format!(
        "<presence type='subscribe' from='romeo@montague.lit' to='juliet@montague.lit'>\
         <preauth xmlns='urn:xmpp:pars:0' token='{token}'/></presence>"
    );
    fixture.requested(&stanza(&request))
}

#[test]
fn a_link_names_the_inviter_and_whether_it_allows_registration_s5_1() {
    let fixture = TestHost::new();
    fixture.at(0);
    let (link, until) = invite(&fixture);
    assert!(
        link.starts_with("xmpp:juliet@montague.lit?roster;preauth="),
        "{link}"
    );
    assert!(!link.contains("ibr"), "{link}");
    assert_eq!(until, "1970-01-08T00:00:00Z");
    let fixture = TestHost::with_host(rookery_extension::VirtualHost {
        invitations: true,
        ..montague()
    });
    assert!(invite(&fixture).0.ends_with(";ibr=y"));
}

#[test]
fn a_token_approves_one_contact_until_it_expires_xep0379_s5_2() {
    let fixture = TestHost::new();
    fixture.at(0);
    let (link, _) = invite(&fixture);
    fixture.reload();
    assert!(request(&fixture, "ABC").is_none());
    fixture.at(7 * 24 * 60 * 60 * 1000);
    assert!(request(&fixture, token(&link)).is_none());
    fixture.at(1);
    assert!(request(&fixture, token(&link)).is_some());
    assert!(request(&fixture, token(&link)).is_none());
    fixture.reload();
    assert!(request(&fixture, token(&link)).is_none());
}

#[test]
fn open_invitations_per_account_are_limited() {
    let mut config = crate::FeaturesConfig::default();
    config.invitations.per_account = 1;
    let fixture = TestHost::with_config(&config);
    fixture.at(0);
    invite(&fixture);
    let refused = fixture.set_on_host(INVITE).unwrap().unwrap_err();
    assert_eq!(refused.condition, Condition::ResourceConstraint);
    fixture.at(u64::from(u32::MAX));
    invite(&fixture);
}
