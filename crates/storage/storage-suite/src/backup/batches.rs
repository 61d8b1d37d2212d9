//! Conformance test for imports of several accounts or logs at once.

use rookery_storage::EntityCreateOutcome::{Exists, New};
use rookery_storage::StoreError;
use rookery_storage::backup::{AccountBackup, MessageLogBackup};

use super::{BackupStoreUnderTest, populate_account, read_account, rows_with_foreign_ids};
use crate::jid;

/// Each account gets its own data, also beside one that exists, and beside an empty log.
pub async fn a_batch_keeps_its_accounts_and_logs_apart(
    from: BackupStoreUnderTest<'_>,
    into: BackupStoreUnderTest<'_>,
) -> Result<(), StoreError> {
    populate_account(from.store).await?;
    let original = read_account(from).await?;
    let owners = ["c@one.example", "b@one.example", "a@two.example"].map(jid);
    let (mut accounts, mut logs) = (Vec::new(), Vec::new());
    for (index, account) in owners.iter().cloned().enumerate() {
        let mut copy = AccountBackup {
            account: account.clone(),
            ..original.clone()
        };
        copy.data.drain(..index % 2);
        copy.roster.items.truncate(index);
        accounts.push(copy);
        let rows = rows_with_foreign_ids()
            .into_iter()
            .take(index * 2)
            .collect();
        logs.push(MessageLogBackup {
            account,
            rows,
            end: None,
        });
    }
    into.import
        .0
        .import_accounts(accounts.iter().take(1).cloned().collect())
        .await?;
    assert_eq!(
        into.import.0.import_accounts(accounts.clone()).await?,
        [Exists, New, New]
    );
    into.import.1.import_logs(logs.clone()).await?;
    let sizes = into.log.sizes(&owners).await?;
    assert_eq!(
        sizes
            .iter()
            .map(|it| (it.archived, it.tail.owed))
            .collect::<Vec<_>>(),
        [(0, 0), (2, 2), (4, 4)]
    );
    for ((account, log), size) in accounts.into_iter().zip(logs).zip(sizes) {
        assert_eq!(into.export.0.account(&log.account).await?, Some(account));
        assert_eq!(
            into.export.1.last_row_id(&log.account).await?,
            size.tail.last
        );
        assert_eq!(
            into.export.1.export_page(&log.account, None).await?.rows,
            log.rows
        );
    }
    Ok(())
}
