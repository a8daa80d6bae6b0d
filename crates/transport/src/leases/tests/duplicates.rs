//! Tests which messages count as copies.

use super::PACKET;
use crate::leases::duplicates::{Duplicates, FirstCopy};

#[test]
fn same_packet_in_another_queue_is_not_a_copy() {
    let duplicates = Duplicates::default();
    assert_ne!(
        duplicates.fingerprint("imq:A", PACKET),
        duplicates.fingerprint("imq:B", PACKET)
    );
}

#[test]
fn copies_wait_until_the_first_one_is_released() {
    let mut duplicates = Duplicates::default();
    let message = duplicates.fingerprint("imq:A", PACKET).unwrap();
    duplicates.classify(message, 0, 1);
    duplicates.release(message, 2);
    assert_eq!(duplicates.classify(message, 0, 3), FirstCopy::InProgress(1));
    duplicates.release(message, 1);
    assert_eq!(duplicates.classify(message, 0, 4), FirstCopy::None);
}
