//! Checks that a fleet's memory use stays bounded no matter what an attacker sends.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use imqueue_membership::{Fleet, FleetConfig};

/// Wraps the system allocator to track how many bytes each thread has allocated.
struct Counting;

thread_local! {
    static HELD: Cell<isize> = const { Cell::new(0) };
}

// SAFETY: every call is forwarded to the system allocator unchanged. Counting never allocates,
// because the cell is const-initialized and has no destructor.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        HELD.set(HELD.get() + layout.size().cast_signed());
        // SAFETY: the caller upholds `alloc`'s contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        HELD.set(HELD.get() - layout.size().cast_signed());
        // SAFETY: the caller upholds `dealloc`'s contract, and `pointer` came from `System`.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        HELD.set(HELD.get() + size.cast_signed() - layout.size().cast_signed());
        // SAFETY: the caller upholds `realloc`'s contract, and `pointer` came from `System`.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[test]
fn memory_stays_bounded_under_forged_announcements() {
    const LIMIT: usize = 32;
    /// Twice the roughly 4 KB that a broker can use. That covers the longest name, ID and host
    /// (invalid UTF-8 triples in size), extra copies after a restart or `down`, and the maps.
    const PER_SERVER: isize = 8_192;

    let mut now = Instant::now();
    let config = FleetConfig {
        max_brokers: LIMIT,
        ..FleetConfig::default()
    };
    let mut fleet = Fleet::new(config);
    let before = HELD.get();
    let source: SocketAddr = "127.0.0.1:1".parse().unwrap();
    let mut random = 1_u64;
    for turn in 0..10_000_u64 {
        // Use xorshift so that every run sees the same sequence.
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        // Announce more endpoints than the fleet can hold, half the time with their usual ID.
        let port = random >> 16 & 0x3f;
        let attacker = random >> 8 & 0xff;
        let id = if random & 0x10_0000_0000 == 0 {
            port
        } else {
            attacker
        };
        let kind = if random.is_multiple_of(3) {
            "down"
        } else {
            "up"
        };
        let mut line = [[0xff; 255].as_slice(), b"\t", &[0xff; 120]].concat();
        line.extend(format!("{id}\t{kind}\t{:h>253}:{}\t{}", "", port + 1, random % 9).bytes());
        // Extra fields must be ignored, not stored.
        line.extend_from_slice(&[b'\t'; 16_384]);
        // Short pauses fill up the tombstone list, and long ones let brokers time out.
        let pause = if turn / 1_000 % 2 == 0 { 1 } else { 200 };
        now += Duration::from_millis(pause);

        let mut events = Vec::new();
        fleet.handle_datagram(now, &line, source, &mut events);
        if random.is_multiple_of(16) {
            fleet.handle_timeout(now, &mut events);
        }
        drop((events, line));
        let held = HELD.get() - before;
        assert!(held < PER_SERVER * LIMIT.cast_signed(), "{held} bytes");
    }
    let counters = fleet.counters();
    let left = counters.removed - counters.lapsed;
    assert!(counters.updated > 100 && counters.lapsed > 100 && left > 100);
    drop(fleet);
    assert_eq!(HELD.get(), before);
}
