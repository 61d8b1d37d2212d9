//! The store passes the suites of all stores on one server.

use crate::servers::Lodging;

rookery_storage::message_log_suite!(async || Lodging::alone().await);
rookery_storage::store_suite!(async || Lodging::alone().await);
rookery_storage::store_suite! { @ async || Lodging::alone().await, claims:
    whoever_comes_first_decides_for_all
    a_released_claim_is_free
    an_announcement_holds_until_it_is_replaced_or_expires
}
