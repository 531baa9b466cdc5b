//! Reads the znode tree of a ZooKeeper ensemble, and compares the shapes of two trees.
//!
//! A tree's shape consists of its paths, whether each znode is ephemeral or persistent, and the
//! names and types of its JSON fields. Values are not compared.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde_json::Value;
use tokio::runtime::Runtime;
use zookeeper_client::{Client, Error};

/// ZooKeeper's internal subtree, which does not depend on the application.
const OWN: &str = "/zookeeper";

/// Digits that ZooKeeper appends to the name of a sequential znode.
const SEQUENCE_DIGITS: usize = 10;

/// A connection to an ensemble.
#[derive(Debug)]
pub struct EnsembleClient {
    client: Client,
    runtime: Runtime,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Znode {
    pub data: Vec<u8>,
    pub ephemeral: bool,
}

/// All znodes of an ensemble, by path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tree(pub BTreeMap<String, Znode>);

/// A difference between the shapes of two trees.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SchemaDifference {
    /// The znode's path, with a sequence number replaced by `<sequence>`.
    pub path: String,
    /// The JSON field: `.isr`, or `.isr[]` for its elements. Empty for the whole znode.
    pub member: String,
    /// A description of the difference.
    pub what: String,
}

/// A znode's path, and the path of a field within its JSON.
type JsonPath = (String, Vec<String>);

/// The path component that matches all elements of an array.
const ELEMENTS: &str = "[]";

/// The JSON types found at each znode path and field of a ZooKeeper tree.
type TreeSchema = BTreeMap<JsonPath, BTreeSet<String>>;

impl EnsembleClient {
    /// Connects to `HOST:PORT,...[/CHROOT]`.
    pub fn connect(connect: &str) -> Self {
        let runtime = Runtime::new().unwrap();
        let (servers, chroot) = connect.split_at(connect.find('/').unwrap_or(connect.len()));
        // Use the longest session timeout that the ensemble allows, because the machine may be
        // busy.
        let connector = Client::connector().with_session_timeout(Duration::from_secs(60));
        let client = runtime.block_on(connector.connect(servers)).unwrap();
        let client = if chroot.is_empty() { client } else { client.chroot(chroot).unwrap() };
        Self { client, runtime }
    }

    /// Reads all znodes. Those created or deleted concurrently may or may not be included.
    pub fn tree(&self) -> Tree {
        self.runtime.block_on(async {
            let mut tree = Tree::default();
            let mut rest = vec!["/".to_owned()];
            while let Some(path) = rest.pop() {
                let parent = path.trim_end_matches('/');
                let read =
                    tokio::try_join!(self.client.get_data(&path), self.client.list_children(&path));
                let ((data, stat), names) = match read {
                    Ok(read) => read,
                    Err(Error::NoNode) => continue,
                    Err(error) => panic!("{path}: {error}"),
                };
                let children = names.into_iter().map(|name| format!("{parent}/{name}"));
                rest.extend(children.filter(|child| child != OWN));
                if !parent.is_empty() {
                    let ephemeral = stat.ephemeral_owner != 0;
                    tree.0.insert(path, Znode { data, ephemeral });
                }
            }
            tree
        })
    }
}

impl Tree {
    /// Whether there is such a znode.
    pub fn has(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    /// The path and JSON contents of every partition state znode.
    pub fn partition_states(&self) -> impl Iterator<Item = (&str, Value)> {
        let states = self.0.iter().filter(|(path, _)| path.ends_with("/state"));
        states.map(|(path, znode)| (path.as_str(), serde_json::from_slice(&znode.data).unwrap()))
    }

    fn schema(&self) -> TreeSchema {
        let mut shape = TreeSchema::new();
        for (path, Znode { data, ephemeral }) in &self.0 {
            let path = mask_sequence_number(path);
            let life = if *ephemeral { "ephemeral" } else { "persistent" };
            let value = serde_json::from_slice(data);
            let kind = match &value {
                _ if data.is_empty() => "nothing",
                Ok(value) => json_type_of(value),
                Err(_) => "text",
            };
            let what = format!("{life}, {kind}");
            let place = (path, Vec::new());
            shape.entry(place.clone()).or_default().insert(what);
            if let Ok(value) = &value {
                add_json_types(&place, value, &mut shape);
            }
        }
        shape
    }
}

/// Adds the types of all values nested in a JSON value.
fn add_json_types((path, names): &JsonPath, value: &Value, shape: &mut TreeSchema) {
    let inner: Vec<(&str, &Value)> = match value {
        Value::Object(object) => object.iter().map(|(name, it)| (name.as_str(), it)).collect(),
        Value::Array(array) => array.iter().map(|it| (ELEMENTS, it)).collect(),
        _ => Vec::new(),
    };
    for (name, value) in inner {
        let mut names = names.clone();
        names.push(name.to_owned());
        let place = (path.clone(), names);
        shape.entry(place.clone()).or_default().insert(json_type_of(value).to_owned());
        add_json_types(&place, value, shape);
    }
}

fn json_type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Masks the sequence number, so that sequential siblings count as one znode.
fn mask_sequence_number(path: &str) -> String {
    match path.len().checked_sub(SEQUENCE_DIGITS).and_then(|at| path.split_at_checked(at)) {
        Some((prefix, digits))
            if prefix.ends_with(['_', '-']) && digits.bytes().all(|it| it.is_ascii_digit()) =>
        {
            format!("{prefix}<sequence>")
        }
        _ => path.to_owned(),
    }
}

/// Compares the shapes of two named trees. A subtree that only one has is reported once, at its
/// root. An empty array matches elements of any type.
pub fn schema_differences(
    (left, a): (&str, &Tree),
    (right, b): (&str, &Tree),
) -> BTreeSet<SchemaDifference> {
    let (a, b) = (a.schema(), b.schema());
    let only = |name: &str, has: &TreeSchema, lacks: &TreeSchema| -> Vec<SchemaDifference> {
        let missing = has.keys().filter(|place| !lacks.contains_key(*place));
        let tops = missing.filter(|place| should_report_missing(place, lacks));
        tops.map(|place| difference(place, format!("only in {name}"))).collect()
    };
    let mut found: BTreeSet<SchemaDifference> = only(left, &a, &b).into_iter().collect();
    found.extend(only(right, &b, &a));
    for (place, kinds) in &a {
        if let Some(others) = b.get(place).filter(|others| *others != kinds) {
            let list = |kinds: &BTreeSet<String>| Vec::from_iter(kinds.clone()).join(" or ");
            let what = format!("{left}: {}; {right}: {}", list(kinds), list(others));
            found.insert(difference(place, what));
        }
    }
    found
}

/// Whether to report this znode or JSON field as missing from `shape`. It is reported only if
/// `shape` has its parent, and array elements are never reported.
fn should_report_missing((path, names): &JsonPath, shape: &TreeSchema) -> bool {
    match (names.split_last(), path.rsplit_once('/')) {
        (Some((name, above)), _) => {
            name != ELEMENTS && shape.contains_key(&(path.clone(), above.to_vec()))
        }
        (None, None | Some(("", _))) => true,
        (None, Some((above, _))) => shape.contains_key(&(above.to_owned(), Vec::new())),
    }
}

fn difference((path, names): &JsonPath, what: String) -> SchemaDifference {
    let member = names.iter().map(|name| match name.as_str() {
        ELEMENTS => ELEMENTS.to_owned(),
        name => format!(".{name}"),
    });
    SchemaDifference { path: path.clone(), member: member.collect(), what }
}

/// `PATH MEMBER | WHAT`, as in the list of known differences.
impl fmt::Display for SchemaDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let space = if self.member.is_empty() { "" } else { " " };
        write!(f, "{}{space}{} | {}", self.path, self.member, self.what)
    }
}

/// A line of a list of differences: `PATH MEMBER | WHAT | REASON`. A `*` in the path stands for any
/// name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownDifference {
    pattern: String,
    member: String,
    what: String,
    /// This entry's original line in the list of known differences.
    pub line: String,
}

impl KnownDifference {
    /// Parses a list, skipping empty lines and `#` comments.
    pub fn parse_list(text: &str) -> Vec<Self> {
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        lines.map(Self::parse).collect()
    }

    fn parse(line: &str) -> Self {
        let fields: Vec<&str> = line.split(" | ").collect();
        let &[place, what, reason] = fields.as_slice() else {
            panic!("this line is not 'PATH MEMBER | WHAT | REASON': {line}");
        };
        assert!(!reason.trim().is_empty(), "this line gives no reason: {line}");
        let (pattern, member) = place.split_once(' ').unwrap_or((place, ""));
        let [pattern, member, what, line] = [pattern, member, what, line].map(str::to_owned);
        Self { pattern, member, what, line }
    }

    /// Whether `difference` matches this entry in the list of known differences.
    pub fn covers(&self, difference: &SchemaDifference) -> bool {
        let mut names = difference.path.split('/');
        let path =
            self.pattern.split('/').all(|it| names.next().is_some_and(|n| it == "*" || n == it));
        path && names.next().is_none()
            && (&self.member, &self.what) == (&difference.member, &difference.what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(znodes: &[(&str, &str)]) -> Tree {
        let znode = |(path, data): &(&str, &str)| {
            let ephemeral = data.starts_with('!');
            let data = data.trim_start_matches('!').as_bytes().to_vec();
            ((*path).to_owned(), Znode { data, ephemeral })
        };
        Tree(znodes.iter().map(znode).collect())
    }

    fn difference_lines(a: &[(&str, &str)], b: &[(&str, &str)]) -> Vec<String> {
        let (a, b) = (tree(a), tree(b));
        schema_differences(("A", &a), ("B", &b)).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn json_types_are_compared_but_values_are_not() {
        let a = [("/a", r#"{"x":1,"y":["a"],"z":{"1.2":[[0]]}}"#), ("/n", "7"), ("/t", "text")];
        let b = [("/a", r#"{"x":2,"y":["b","c"],"z":{"1.2":[[9]]}}"#), ("/n", "8"), ("/t", "word")];
        assert_eq!(difference_lines(&a, &b), [""; 0]);
        let b = [("/a", r#"{"x":"2","y":[3],"z":{"1.3":[]}}"#), ("/n", ""), ("/t", "!word")];
        let expected = [
            "/a .x | A: number; B: string",
            "/a .y[] | A: string; B: number",
            "/a .z.1.2 | only in A",
            "/a .z.1.3 | only in B",
            "/n | A: persistent, number; B: persistent, nothing",
            "/t | A: persistent, text; B: ephemeral, text",
        ];
        assert_eq!(difference_lines(&a, &b), expected);
    }

    #[test]
    fn a_missing_subtree_is_reported_at_its_root() {
        let a = [("/a", ""), ("/a/b", "{}"), ("/a/b/c", r#"{"x":{"y":1}}"#), ("/d", r#"{"e":[]}"#)];
        let b = [("/a", ""), ("/d", r#"{"e":[1],"x":{"y":1}}"#)];
        assert_eq!(difference_lines(&a, &b), ["/a/b | only in A", "/d .x | only in B"]);
    }

    #[test]
    fn sequential_znodes_count_as_one() {
        let a = [("/c", ""), ("/c/n_0000000000", r#"{"x":1}"#), ("/c/n_0000000001", r#"{"x":2}"#)];
        assert_eq!(difference_lines(&a, &[("/c", ""), ("/c/n_0000000009", r#"{"x":1}"#)]), [""; 0]);
        assert_eq!(difference_lines(&a, &[("/c", "")]), ["/c/n_<sequence> | only in A"]);
    }

    #[test]
    fn a_known_difference_matches_only_what_it_describes() {
        let known = KnownDifference::parse_list("# why\n\n/a/*/b .x.y | only in A | a reason\n");
        let [known] = known.as_slice() else { panic!("{known:?}") };
        let difference = |path: &str, member: &str| SchemaDifference {
            path: path.into(),
            member: member.into(),
            what: "only in A".into(),
        };
        assert!(known.covers(&difference("/a/1/b", ".x.y")));
        for (path, member) in [("/a/1/b", ".x"), ("/a/b", ".x.y"), ("/a/1/b/c", ".x.y")] {
            assert!(!known.covers(&difference(path, member)), "{path} {member}");
        }
    }
}
