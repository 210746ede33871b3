//! Integration tests of whole nodes in one process, on real sockets and real disks.
//!
//! Not here: the shipped binaries as processes (`tests/`), and random faults (`simulation/`).

#![allow(unreachable_pub, reason = "a test binary has no outside")]

mod administration;
mod backup_lag;
mod change_events;
mod clocks;
mod damage;
mod deployment;
mod digests;
mod disk_space;
mod distances;
mod envelopes;
mod fast_failover;
mod gray_failures;
mod harness;
mod health;
mod histories;
mod http;
mod layers;
mod marketplace;
mod membership;
mod metrics;
mod names;
mod one_api;
mod open_holds;
mod outcomes;
mod panics;
mod payments;
mod quotas;
mod reads;
mod refusals;
mod service;
mod shutdown;
mod snapshots;
mod transactions;
mod wallet;
