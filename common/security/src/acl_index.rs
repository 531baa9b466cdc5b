//! All ACLs of a cluster, indexed so that a lookup takes logarithmic time and allocates nothing.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use crate::acl::{
    AclBinding, AclEntry, AclFilter, Inactivity, PatternFilter, PatternType, ResourcePattern,
    ResourceType,
};
use crate::host::WILDCARD;

type EntriesByName = OrdMap<Arc<str>, Arc<[AclEntry]>>;
type NamedEntries<'a> = (&'a Arc<str>, &'a Arc<[AclEntry]>);

/// A persistent map from resource patterns to their sorted entries. Cloning it is cheap.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acls {
    patterns: OrdMap<(ResourceType, PatternType), EntriesByName>,
}

impl Acls {
    pub fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Whether `other` is an unmodified clone of `self`, by pointer comparison.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        (self.is_empty() && other.is_empty()) || self.patterns.ptr_eq(&other.patterns)
    }

    pub fn get(&self, pattern: &ResourcePattern) -> &[AclEntry] {
        let names = self.patterns.get(&(pattern.resource_type, pattern.pattern_type));
        names.and_then(|it| it.get(&pattern.name)).map_or(&[], |entries| entries)
    }

    /// Replaces the entries of a pattern. An empty list removes it.
    pub fn set(&mut self, pattern: &ResourcePattern, mut entries: Vec<AclEntry>) {
        entries.sort();
        entries.dedup();
        let kind = (pattern.resource_type, pattern.pattern_type);
        let names = self.patterns.entry(kind).or_default();
        match entries.is_empty() {
            true => names.remove(&pattern.name),
            false => names.insert(pattern.name.clone(), entries.into()),
        };
        if names.is_empty() {
            self.patterns.remove(&kind);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (ResourcePattern, &[AclEntry])> {
        self.patterns.iter().flat_map(|(kind, names)| {
            names.iter().map(|(name, entries)| (pattern(*kind, name), &**entries))
        })
    }

    /// The ACLs that apply to no client.
    pub fn inactive(&self) -> impl Iterator<Item = (AclBinding, Inactivity)> {
        self.iter().flat_map(|(pattern, entries)| {
            entries.iter().filter_map(move |entry| {
                let reason = entry.inactivity()?;
                Some((AclBinding { pattern: pattern.clone(), entry: entry.clone() }, reason))
            })
        })
    }

    /// The resource patterns whose ACLs differ in `next`. The cost is proportional to the changes.
    pub fn changed_patterns(&self, next: &Self) -> Vec<ResourcePattern> {
        let (mut changed, empty) = (Vec::new(), EntriesByName::new());
        let added = next.patterns.keys().filter(|kind| !self.patterns.contains_key(*kind));
        for kind in self.patterns.keys().chain(added) {
            let (before, after) = (
                self.patterns.get(kind).unwrap_or(&empty),
                next.patterns.get(kind).unwrap_or(&empty),
            );
            for DiffItem::Add(name, _)
            | DiffItem::Remove(name, _)
            | DiffItem::Update { new: (name, _), .. } in before.diff(after)
            {
                changed.push(pattern(*kind, name));
            }
        }
        changed
    }

    /// The ACLs that match a filter. Those of one pattern are adjacent.
    pub fn find(&self, filter: &AclFilter) -> Vec<AclBinding> {
        let mut found = Vec::new();
        for (&kind, names) in &self.patterns {
            if filter.resource_type.is_some_and(|it| it != kind.0)
                || matches!(filter.pattern_type, PatternFilter::Only(it) if it != kind.1)
            {
                continue;
            }
            let add = |(name, entries): NamedEntries<'_>| {
                for entry in entries.iter().filter(|it| filter.matches_entry(it)) {
                    found.push(AclBinding { pattern: pattern(kind, name), entry: entry.clone() });
                }
            };
            match (filter.name.as_deref(), filter.pattern_type, kind.1) {
                (None, ..) => names.iter().for_each(add),
                (Some(name), PatternFilter::Match, PatternType::Literal) => {
                    literal_matches(names, name).for_each(add)
                }
                (Some(name), PatternFilter::Match, PatternType::Prefixed) => {
                    prefix_matches(names, name).for_each(add)
                }
                (Some(name), ..) => names.get_key_value(name).into_iter().for_each(add),
            }
        }
        found
    }

    /// Returns the pattern type, pattern name and ACL entries of each pattern that matches a
    /// resource.
    pub(crate) fn matching_patterns<'a>(
        &'a self,
        resource_type: ResourceType,
        name: &'a str,
    ) -> impl Iterator<Item = (PatternType, NamedEntries<'a>)> {
        let of = |pattern_type| self.patterns.get(&(resource_type, pattern_type)).into_iter();
        let literal = of(PatternType::Literal).flat_map(move |names| literal_matches(names, name));
        let prefixed = of(PatternType::Prefixed).flat_map(move |names| prefix_matches(names, name));
        literal
            .map(|it| (PatternType::Literal, it))
            .chain(prefixed.map(|it| (PatternType::Prefixed, it)))
    }
}

fn pattern(
    (resource_type, pattern_type): (ResourceType, PatternType),
    name: &Arc<str>,
) -> ResourcePattern {
    ResourcePattern { resource_type, pattern_type, name: name.clone() }
}

fn literal_matches<'a>(
    names: &'a EntriesByName,
    name: &str,
) -> impl Iterator<Item = NamedEntries<'a>> {
    let wildcard = names.get_key_value(WILDCARD).filter(|_| name != WILDCARD);
    names.get_key_value(name).into_iter().chain(wildcard)
}

/// Iterates over the ACL resource names that are prefixes of `name`, longest first. It searches the
/// sorted map backward. After a key that is not a prefix, it skips ahead to the part that this key
/// shares with `name`, because no longer prefix can remain.
fn prefix_matches<'a>(
    names: &'a EntriesByName,
    name: &'a str,
) -> impl Iterator<Item = NamedEntries<'a>> {
    let mut bound = Some(name.len());
    std::iter::from_fn(move || {
        loop {
            let (key, entries) = names.get_prev(&name[..name.floor_char_boundary(bound?)])?;
            let common = key.bytes().zip(name.bytes()).take_while(|(a, b)| a == b).count();
            if common == key.len() {
                bound = common.checked_sub(1);
                return Some((key, entries));
            }
            bound = Some(common);
        }
    })
}
