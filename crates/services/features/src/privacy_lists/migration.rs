//! Imports and exports privacy lists together with the block list.

use rookery_import_stream::{Place, Report};
use rookery_stanza::Jid;
use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};
use rookery_xml::Element;

use super::{NAMESPACE, PrivacyList, PrivacyRules, query};
use crate::migration::AccountImport;

/// Collects another server's lists.
#[derive(Default)]
pub(crate) struct PrivacyImport {
    rules: PrivacyRules,
    pub(crate) default: Option<String>,
    pub(crate) blocked: Vec<Jid>,
}

impl PrivacyImport {
    pub(crate) fn add_list(&mut self, import: &mut AccountImport<'_>, place: Place<'_>, xml: &str) {
        let Some(element) = import.xml(place, "privacy list", xml) else {
            return;
        };
        let list = PrivacyList::import(&element);
        for _ in list.len()..element.children().count() {
            import.report.damaged(
                place,
                format_args!("{}: invalid item in a privacy list", import.owner),
            );
        }
        if let Some(name) = import.valid(
            place,
            "privacy list",
            element.attribute("name").ok_or("no name"),
        ) {
            self.rules.put(name, list);
        }
    }

    pub(crate) fn into_writes(self, import: &mut AccountImport<'_>) -> Vec<AccountRecordWrite> {
        let Self {
            mut rules,
            default,
            blocked,
        } = self;
        rules.set_default(default.filter(|it| rules.list(it).is_some()).as_deref());
        let blocked = rules.blocked().iter().cloned().chain(blocked).collect();
        let rules = rules.with_blocked(blocked);
        let (lists, blocked) = (rules.stored_lists().count(), rules.blocked().iter().count());
        let limits = &import.features.privacy_lists;
        for list in rules.stored_lists().filter(|it| !it.is_empty()) {
            import.check_limit(
                "features.privacy_lists.max_items",
                limits.max_items,
                list.len(),
                "items",
            );
            if !import.has_privacy_lists {
                import.report.warn(format!("users of {} have privacy lists; set privacy_lists = true in its [[host]] so that they can use and edit them", import.owner.domain()));
            }
        }
        import.check_limit(
            "features.privacy_lists.max_lists",
            limits.max_lists,
            lists,
            "privacy lists",
        );
        import.check_limit(
            "features.blocking.max_items",
            import.features.blocking.max_items,
            blocked,
            "blocked addresses",
        );
        import.report.count("privacy lists", lists);
        import.report.count("blocked addresses", blocked);
        rules.writes(&PrivacyRules::default())
    }
}

/// Builds the lists for XEP-0227, with the block list in the default one.
///
/// COMPAT: ejabberd refuses a `<query/>` with several lists, so each list gets its own.
pub(crate) fn export(
    records: &[AccountRecord],
    report: &mut Report,
) -> Result<Vec<Element>, StoreError> {
    let rules = PrivacyRules::read(records)?;
    let default = rules.default_name();
    let queries = rules.names().into_iter().filter_map(|name| {
        let list = rules
            .list(&name)
            .filter(|it| !it.is_empty())?
            .to_element(&name);
        let default = (default.as_ref() == Some(&name))
            .then(|| Element::new("default", NAMESPACE).with_attribute("name", name));
        Some(query(default.into_iter().chain([list])))
    });
    let queries: Vec<_> = queries.collect();
    report.count("privacy lists", queries.len());
    report.count("blocked addresses", rules.blocked().iter().count());
    Ok(queries)
}
