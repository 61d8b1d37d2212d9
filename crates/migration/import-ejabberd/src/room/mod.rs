//! Converts rooms, whose whole state ejabberd keeps in one list of options.

mod options;

use std::collections::BTreeMap;

use rookery_import_stream::{
    Affiliate, FormOption, Hat, Place, Record, Report, Room, RoomData, Subject,
};

use crate::join::{Key, Part, Parts};
use crate::output::{Converted, Output, Pending, non_empty};
use crate::term::Term;

/// Registered nicknames, by service or room and then by user.
#[derive(Default)]
pub(crate) struct Nicknames(BTreeMap<String, BTreeMap<String, Nickname>>);

struct Nickname {
    nick: String,
    is_used: bool,
}

impl Nicknames {
    pub(crate) fn register(&mut self, service_or_room: String, user: String, nick: String) {
        self.0.entry(service_or_room).or_default().insert(
            user,
            Nickname {
                nick,
                is_used: false,
            },
        );
    }

    fn find(&mut self, service_or_room: &str, user: &str) -> Option<String> {
        let nickname = self.0.get_mut(service_or_room)?.get_mut(user)?;
        nickname.is_used = true;
        non_empty(&nickname.nick)
    }

    pub(crate) fn report_unused(&self, report: &mut Report) {
        for (user, _) in self.0.values().flatten().filter(|it| !it.1.is_used) {
            report.omitted(
                "registered nicknames of users who are not members of a room",
                1,
                user,
            );
        }
    }
}

pub(crate) fn room(options: &Term<'_>, out: &mut Output<'_>) -> Converted {
    let form = options::form(options, out)?;
    let mut room = Room {
        affiliations: affiliates(options, &form)?,
        options: form,
        ..Room::default()
    };
    // The room is safe to use without the rest, so damage there does not drop it.
    let mut subscribers = Vec::new();
    out.convert(|_| Ok(subject(options).map(|it| room.subject = it)?))?;
    out.convert(|_| Ok(hats(options).map(|it| room.hats = it)?))?;
    out.convert(|out| {
        for subscriber in entries(options, "subscribers")? {
            let [jid, nick, nodes] = subscriber.tuple()?;
            subscribers.push(RoomData::Subscriber {
                jid: jid.bare_jid()?,
                nick: nick.string()?,
                nodes: nodes.each(Term::string)?,
            });
        }
        match options.get("vcard").map(Term::text).transpose()? {
            None | Some("" | "undefined") => Ok(()),
            Some(xml) => out.record(Record::Room(RoomData::VCard(xml.to_owned()))),
        }
    })?;
    out.join(
        Key::Room(out.owner),
        Part::Room(Box::new(room), subscribers),
    )
}

/// Emits a room. As in ejabberd, rows of the subscriber table replace the `listed` subscribers.
pub(crate) fn emit(
    mut room: Box<Room>,
    mut listed: Vec<RoomData>,
    mut parts: Parts<'_>,
    out: &mut Output<'_>,
) -> Converted {
    let service = out.owner.split_once('@').unwrap_or_default().1;
    for affiliate in &mut room.affiliations {
        if !matches!(affiliate.affiliation.as_str(), "outcast" | "none") {
            let [own, shared] =
                [out.owner, service].map(|it| out.pending.nicknames.find(it, &affiliate.jid));
            affiliate.nick = own.or(shared);
        }
    }
    let has_archive = room.options.contains(&FormOption::flag("mam", true));
    out.record(Record::Room(RoomData::Room(room)))?;
    while let Some(part) = parts.next()? {
        if let Part::Subscriber(subscriber) = part.data {
            listed.clear();
            emit_subscriber(subscriber, has_archive, part.place, out)?;
        }
    }
    listed
        .into_iter()
        .try_for_each(|it| emit_subscriber(it, has_archive, out.place, out))
}

fn emit_subscriber(
    subscriber: RoomData,
    has_archive: bool,
    place: Place<'_>,
    out: &mut Output<'_>,
) -> Converted {
    let Pending {
        indirect,
        storage,
        waiting,
        ..
    } = &*out.pending;
    if let RoomData::Subscriber { jid, .. } = &subscriber
        && has_archive
        && indirect.is_shared(storage.as_ref(), out.owner, jid)
    {
        let shared = RoomData::SharedArchive {
            jid: jid.clone(),
            waiting_after: waiting.get(jid).map(|it| it / 1000),
        };
        out.sink.record(out.owner, place, Record::Room(shared))?;
    }
    if has_archive && out.pending.storage.is_none() {
        let text = "only --ejabberd-config tells for certain whether the subscribers' own archives get their messages from the rooms";
        out.sink.report().warn(text);
    }
    Ok(out
        .sink
        .record(out.owner, place, Record::Room(subscriber))?)
}

fn entries<'a>(options: &'a Term<'a>, name: &str) -> Result<&'a [Term<'a>], String> {
    options.get(name).map_or(Ok(&[]), Term::list)
}

fn affiliates(options: &Term<'_>, form: &[FormOption]) -> Result<Vec<Affiliate>, String> {
    let mut affiliates = BTreeMap::new();
    for entry in entries(options, "affiliations")? {
        let [jid, value] = entry.tuple()?;
        let (affiliation, reason) = match value.elements() {
            [affiliation, reason] => (
                affiliation.string()?,
                reason.text().ok().and_then(non_empty),
            ),
            _ => (value.string()?, None),
        };
        let jid = jid.bare_jid()?;
        affiliates.insert(
            jid.clone(),
            Affiliate {
                jid,
                affiliation,
                reason,
                ..Affiliate::default()
            },
        );
    }
    let guests_are_muted = form.contains(&FormOption::flag("muc#roomconfig_moderatedroom", true))
        && form.contains(&FormOption::flag("members_by_default", false));
    for entry in entries(options, "roles")? {
        let [jid, role] = entry.tuple()?;
        let (jid, role) = (jid.bare_jid()?, role.string()?);
        let domain = jid.split_once('@').map_or("", |it| it.1);
        let own_or_domains = [jid.as_str(), domain]
            .into_iter()
            .find_map(|it| affiliates.get(it));
        let default = match own_or_domains.map_or("none", |it| &it.affiliation) {
            "none" if guests_are_muted => "visitor",
            "none" | "member" => "participant",
            _ => continue,
        };
        let affiliate = affiliates.entry(jid.clone()).or_insert_with(|| Affiliate {
            jid,
            affiliation: "none".to_owned(),
            ..Affiliate::default()
        });
        affiliate.role = Some(role).filter(|it| it != default && it != "none");
    }
    Ok(affiliates
        .into_values()
        .filter(|it| it.affiliation != "none" || it.role.is_some())
        .collect())
}

fn subject(options: &Term<'_>) -> Result<Option<Subject>, String> {
    let text = match options.get("subject") {
        // One `#text{}` for each language.
        Some(Term::List(texts)) => texts.first().and_then(|it| it.elements().last()),
        text => text,
    };
    // After version 23.04, the author is `{Nick, JID}`.
    let nick = options
        .get("subject_author")
        .map(|it| it.elements().first().unwrap_or(it));
    let nick = nick.map(Term::text).transpose()?.and_then(non_empty);
    Ok(text
        .map(Term::text)
        .transpose()?
        .and_then(non_empty)
        .map(|text| Subject {
            text,
            nick,
            time: 0,
        }))
}

fn hats(options: &Term<'_>) -> Result<Vec<Hat>, String> {
    let new = |uri: &Term<'_>, title: &Term<'_>| {
        Ok::<_, String>(Hat {
            uri: uri.string()?,
            title: title.string()?,
            wearers: Vec::new(),
        })
    };
    let mut hats = BTreeMap::new();
    for entry in entries(options, "hats_defs")? {
        let [uri, definition] = entry.tuple()?;
        let [title] = definition.tuple()?;
        hats.insert(uri.text()?, new(uri, title)?);
    }
    for entry in entries(options, "hats_users")? {
        let [jid, worn] = entry.tuple()?;
        for hat in worn.list()? {
            // Versions without `hats_defs` keep the title with each wearer.
            let [uri, title] = hat.tuple().map_or([hat, hat], <[_; 2]>::each_ref);
            hats.entry(uri.text()?)
                .or_insert(new(uri, title)?)
                .wearers
                .push(jid.bare_jid()?);
        }
    }
    for hat in hats.values_mut() {
        hat.wearers.sort_unstable();
    }
    Ok(hats.into_values().collect())
}
