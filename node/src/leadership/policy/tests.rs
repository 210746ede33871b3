//! The policy's behaviour, as tables of situations.
//!
//! Each row has a description, a fault, and what node 1 does in the first minute. Without the fault, node 1 is the busy
//! leader of a healthy cluster of three voters, on the network `metro`. The times are in seconds, rounded down.

mod world;

use jangbu_proto::cluster::v1::Fitness::{Damaged, Draining, LastChoice, Suspect, Unfit};

use self::world::{World, play};

type Situation = (&'static str, fn(World) -> World, &'static str);

fn check(situations: &[Situation]) {
    let mut differences = String::new();
    for (description, fault, expected) in situations {
        let actual = play(*fault);
        if actual != *expected {
            differences += &format!("\n{description}\n  expected: {expected}\n  actual:   {actual}");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

#[test]
#[rustfmt::skip]
fn a_leader_that_cannot_commit_goes_silent() {
    check(&[
        ("a healthy leader",             |w| w,                                                     "stays"),
        ("an idle leader",               |w| w.idle(),                                              "stays"),
        ("one voter is down",            |w| w.cut_off(&[3]),                                       "stays"),
        ("a commit every 3 s",           |w| w.commits_every_s(3),                                  "stays"),
        ("alone, it blocks no election", |w| w.no_commits().cut_off(&[2, 3]),                       "stays"),
        ("another node takes over",      |w| w.no_commits().deposed_at_s(4),                        "silent 3-4"),
        ("idle, two of five voters",     |w| w.idle().voters(5).cut_off(&[3, 4, 5]).deposed_at_s(4), "silent 3-4"),
        ("a large message needs 4 s",    |w| w.no_commits().sending_for_s(4).deposed_at_s(8),       "silent 7-8"),
        ("syncs take 1 s",               |w| w.no_commits().all_syncs_ms(1_000).deposed_at_s(8),    "silent 7-8"),
        ("a voter catches up",           |w| w.no_commits().catching_up() .deposed_at_s(21),        "silent 20-21"),
        ("a voter receives a snapshot",  |w| w.no_commits().restoring(2).deposed_at_s(21),          "silent 20-21"),
        ("no node takes over",           |w| w.no_commits(),
            "silent 3-5, silent 11-15, silent 28-32, silent 52-56"),
        ("a commit resets the timeout",  |w| w.commits_every_s(30),
            "silent 3-5, silent 11-15, silent 28-30, silent 33-35, silent 41-45, silent 58-60"),
        ("it wins the election again",   |w| w.no_commits().restoring(2).deposed_at_s(21).leads_from_s(22),
            "silent 20-21"),
    ]);
}

#[test]
#[rustfmt::skip]
fn an_unhealthy_leader_transfers_to_a_fitter_voter() {
    check(&[
        ("a wrong clock",                |w| w.wrong_clock(),                                  "to 2 at 0: WrongClock"),
        ("the fittest voter is chosen",  |w| w.wrong_clock().fitness(&[2], Suspect),           "to 3 at 0: WrongClock"),
        ("even a damaged one",           |w| w.wrong_clock().fitness(&[2, 3], Damaged),        "to 2 at 0: WrongClock"),
        ("but no unfit one",             |w| w.wrong_clock().fitness(&[2, 3], Unfit),           "stays"),
        ("and none that lags",           |w| w.wrong_clock().successors_lag(),                  "stays"),
        ("a damaged state",              |w| w.damaged().fitness(&[2, 3], Draining),            "to 2 at 0: Damaged"),
        ("all are damaged",              |w| w.damaged().fitness(&[2, 3], Damaged),             "stays"),
        ("it is draining",               |w| w.draining().fitness(&[2, 3], LastChoice),         "to 2 at 0: Draining"),
        ("all are draining",             |w| w.draining().fitness(&[2, 3], Draining),           "stays"),
        ("avoid_leadership",             |w| w.avoiding(),                              "to 2 at 30: AvoidsLeadership"),
        ("all avoid it",                 |w| w.avoiding().fitness(&[2, 3], LastChoice),         "stays"),
        ("a failed transfer is retried", |w| w.wrong_clock().transfers_fail_until_s(1),
            "delay 0-1, to 2 at 1: WrongClock"),
        ("but not for avoid_leadership", |w| w.avoiding().transfers_fail_until_s(31),           "stays"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_leader_that_holds_the_cluster_back_transfers() {
    check(&[
        ("its disk hangs",                |w| w.syncs_every_s(60),                              "to 2 at 5: Behind"),
        ("it can't apply entries",        |w| w.applies_every_s(60),                            "to 2 at 5: Behind"),
        ("its pauses add up",             |w| w.syncs_every_s(2),                               "to 2 at 7: Behind"),
        ("no voter can forward",          |w| w.not_reached_by(&[2, 3]),                      "to 2 at 1: Unreachable"),
        ("one voter can't forward",       |w| w.not_reached_by(&[2]),                           "stays"),
        ("the new voters can't forward",  |w| w.changing_to(&[1, 4, 5]).not_reached_by(&[4, 5]),
            "to 2 at 1: Unreachable"),
        ("its link is slow",              |w| w.slow_entries().echo_ms(2_000, 10),              "to 2 at 4: Slow"),
        ("its downlink is slow",          |w| w.echo_ms(2_000, 10),                             "to 2 at 5: Slow"),
        ("its syncs are slow",            |w| w.slow_entries().syncs_ms(200, 2),                "to 2 at 4: Slow"),
        ("it applies slowly",             |w| w.slow_entries().apply_ms(200, 2),                "to 2 at 4: Slow"),
        ("its syncs were slow",           |w| w.syncs_ms(200, 2),                               "stays"),
        ("all links are slow",            |w| w.slow_entries().echo_ms(2_000, 500),             "stays"),
        ("all syncs are slow",            |w| w.slow_entries().all_syncs_ms(1_000),             "stays"),
        ("it is overloaded",              |w| w.slow_entries().echo_ms(1_000, 10),              "stays"),
        ("no quorum works without it",    |w| w.slow_entries().echo_ms(2_000, 10).cut_off(&[3]), "stays"),
    ]);
}

#[test]
#[rustfmt::skip]
fn equally_slow_syncs_replace_only_a_leader_that_is_stuck() {
    check(&[
        ("it waits 25 s for each flush",  |w| w.all_syncs_ms(1_000).applies_every_s(25),        "stays"),
        ("a flush has raised its mean",   |w| w.all_syncs_ms(620).slow_entries().apply_ms(3_400, 5), "stays"),
        ("it can't apply entries",        |w| w.all_syncs_ms(1_000).applies_every_s(60),        "to 2 at 40: Behind"),
        ("its disk hangs",                |w| w.all_syncs_ms(1_000).syncs_every_s(60),          "to 2 at 8: Behind"),
        ("only its own syncs are slow",   |w| w.syncs_ms(1_000, 2).applies_every_s(25),         "to 2 at 4: Slow"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_node_delays_its_campaigns_after_a_failed_election() {
    check(&[
        ("the first election",           |w| w.elections_at_s(&[1]),                            "stays"),
        ("the delay doubles up to 6 s",  |w| w.elections_at_s(&[1, 10, 20, 30, 40, 50]),
            "delay 10-11, delay 20-22, delay 30-34, delay 40-46, delay 50-56"),
        ("a commit resets it",           |w| w.elections_at_s(&[1, 10, 30]).commits_every_s(20), "delay 10-11"),
        ("a slow sync in an election",   |w| w.elections_at_s(&[1]).sync_in_progress_s(1, 2),   "delay 1-3"),
        ("a node that has stepped down", |w| w.draining().transfers_fail_until_s(1).deposed_at_s(1), "delay 0-6"),
    ]);
}
