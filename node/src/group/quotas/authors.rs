//! Limits how many subjects (users) of each OIDC provider may become *authors*: callers whose names are recorded with
//! their writes. The limit exists because every replica keeps all these names in memory.
//!
//! Once a provider has `authors_max` authors, a subject that isn't yet an author can do only two things: retry an
//! existing request, and post, capture or void a hold (`steps.rs` describes the exceptions). The post, capture or void
//! is recorded under the subject's name, which makes the subject an author. Each hold can therefore add one author
//! beyond the limit.
//!
//! API tokens and certificates aren't counted, because the number of tokens is limited and operators issue the
//! certificates.

use std::collections::BTreeMap;

use jangbu_ledger::Author;
use jangbu_raft_store::StateReader;

use crate::config::oidc::ProviderConfig;

/// What a request would add to the authors of its caller's provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// The caller is an author already, or isn't an OIDC subject.
    NotCounted,
    /// The caller is a new subject, and its provider is below the limit.
    WithinLimit,
    /// The caller is a new subject that may only retry, and end holds.
    OverLimit,
}

pub(super) struct AuthorLimits {
    state: StateReader,
    /// The setting `authors_max` of each provider, by its name.
    max_by_provider: BTreeMap<String, u64>,
}

impl AuthorLimits {
    pub(super) fn new(state: StateReader, providers: &[ProviderConfig]) -> Self {
        let max_by_provider = providers.iter().map(|provider| (provider.name.clone(), provider.authors_max)).collect();
        Self { state, max_by_provider }
    }

    /// Returns a caller's standing on this replica. It takes the state's lock only for an OIDC subject.
    pub(super) fn standing(&self, author: &Author) -> Standing {
        let Some(provider) = author.oidc_provider() else { return Standing::NotCounted };
        let Some(&max) = self.max_by_provider.get(provider) else { return Standing::NotCounted };
        self.state.read_authors(|authors| {
            if authors.number_of(author).is_some() {
                return Standing::NotCounted;
            }
            if authors.subjects_count(provider) < max { Standing::WithinLimit } else { Standing::OverLimit }
        })
    }

    /// Returns the used fraction of each provider's limit.
    pub(super) fn ratios(&self) -> BTreeMap<String, f64> {
        let mut ratios = BTreeMap::new();
        for (provider, max) in &self.max_by_provider {
            let count = self.state.read_authors(|authors| authors.subjects_count(provider));
            ratios.insert(provider.clone(), count as f64 / *max as f64);
        }
        ratios
    }
}
