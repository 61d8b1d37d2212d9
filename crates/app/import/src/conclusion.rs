//! The end of a pass: the counts of the changes, and the comparison with the store.

use crate::owners::{OwnerKind, Owners};
use crate::plan::Action;
use crate::survey::Survey;
use crate::writer::Written;
use crate::{ImportError, ImportTarget, Outcome};

/// Counts the changes, and reads the changed owners back from the store.
pub(crate) fn conclude(
    target: ImportTarget<'_>,
    owners: &mut Owners<'_>,
    written: Written,
    outcome: &mut Outcome,
) -> Result<(), ImportError> {
    outcome.changes.messages = written.messages;
    outcome.report.absorb_damage(written.report);
    for owner in owners
        .list
        .iter()
        .filter(|it| it.kind != Some(OwnerKind::Host))
    {
        match owner.action {
            Action::Write if !owner.exists => outcome.changes.created += 1,
            Action::Write | Action::Update { .. } => outcome.changes.updated += 1,
            Action::Delete => outcome.changes.deleted += 1,
            Action::Unchanged => outcome.changes.unchanged += 1,
            Action::None | Action::Conflict(_) => {}
        }
    }
    let mut expected = Vec::new();
    for (jid, state) in written.states {
        let Some((index, owner)) = owners.entry(jid.as_str()) else {
            continue;
        };
        let earlier = owner.state.take().filter(|_| !owner.action.rewrites_log());
        // Retention may have removed messages of the earlier pass.
        let removed = earlier.map_or(0, |it| it.archived().saturating_sub(owner.stored.archived));
        if owner.has_log() {
            expected.push((index, state.archived().saturating_sub(removed)));
        }
        owner.state = Some(state);
    }
    let survey = Survey::of(owners, |it| it.action.is_change());
    target.runtime.block_on(survey.read(target))?.apply(owners);
    for (index, archived) in expected {
        let owner = usize::try_from(index)
            .ok()
            .and_then(|it| owners.list.get(it));
        if let Some(owner) = owner.filter(|it| !it.exists || it.stored.archived < archived) {
            outcome.different += 1;
            outcome.report.warn(format!(
                "{} is missing from the store, or has fewer than {archived} messages",
                owner.jid
            ));
        }
    }
    compare(owners, outcome);
    Ok(())
}

/// Sums the counts of the source and of the store.
fn compare(owners: &Owners<'_>, outcome: &mut Outcome) {
    for owner in &owners.list {
        let Some(kind) = owner.kind.filter(|it| *it != OwnerKind::Host) else {
            continue;
        };
        let is_conflict = matches!(owner.action, Action::Conflict(_));
        let left_out = owner.state.as_ref().map_or(0, |it| it.left_out.all);
        for (what, source, left_out, store) in [
            (kind.plural(), 1, 0, owner.exists.into()),
            (
                "archived messages",
                owner.archive.all().count,
                left_out,
                owner.stored.archived,
            ),
            (
                "offline messages",
                owner.offline.count,
                owner.offline.count - owner.usable_offline,
                owner.stored.tail.owed,
            ),
        ] {
            let total = outcome.comparison.entry(what).or_default();
            total.source += source;
            total.left_out += if is_conflict { source } else { left_out };
            total.store += if is_conflict { 0 } else { store };
        }
    }
}
