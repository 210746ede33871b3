//! Reads and writes scenario files: a [`Plan`] in TOML, without its seed and without the values that are defaults.
//!
//! Both directions pass through a tree of values, so a new field of the plan needs no code here. A file has the fields
//! of a fault beside its `kind`, and this module moves them. Serde's `flatten` and `tag` would do that too, but they
//! ignore unknown fields, and their errors don't name the field.
//!
//! Invariants
//! * A plan that was read is valid (`validate.rs`), and its faults are sorted by time.
//! * Reading what was written gives the same plan.

use anyhow::{Result, anyhow, bail, ensure};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};

use super::{Fault, KINDS, Kind, Plan};

/// Fields by name. An option that isn't set is null.
pub type Fields = Map<String, Value>;

/// These fields are written first, and the others in alphabetical order.
const FIRST_FIELDS: &[&str] =
    &["description", "nodes", "duration_ms", "habits", "at_ms", "for_ms", "kind", "node", "a", "b"];

/// The content of a scenario file.
#[derive(Debug)]
pub struct ScenarioFile {
    pub description: String,
    /// The plan, with the seed 0.
    pub plan: Plan,
}

/// Parses and validates a scenario file. An error begins with the field that is wrong.
pub fn parse(text: &str) -> Result<ScenarioFile> {
    let mut given: Fields = toml::from_str(text)?;
    ensure!(!given.contains_key("seed"), "seed: not allowed in a scenario file; pass it on the command line");
    let mut fields = plan_fields(&default_plan());
    fields.insert("description".into(), json!(""));
    if let Some(unknown) = given.keys().find(|name| !fields.contains_key(name.as_str())) {
        let known = Vec::from_iter(fields.keys().map(String::as_str));
        bail!("{unknown}: unknown field, expected one of {}", known.join(", "));
    }

    if let Some(clients) = given.get_mut("client") {
        convert_tables("client", clients, complete_client)?;
    }
    if let Some(faults) = given.get_mut("fault") {
        convert_tables("fault", faults, nest_fault)?;
    }
    overlay(&mut fields, given);

    let Some(Value::String(description)) = fields.remove("description") else {
        bail!("description: expected a string")
    };
    fields.insert("seed".into(), json!(0));
    let mut plan: Plan = deserialize(Value::Object(fields))?;
    // The faults are sorted afterwards, so that an error has the position in the file.
    plan.validate()?;
    plan.faults.sort_by_key(|fault| fault.at_ms);
    Ok(ScenarioFile { description, plan })
}

/// Returns the text of the scenario file of a plan.
pub fn write(description: &str, plan: &Plan) -> String {
    // In TOML, all plain values must come before the first table.
    let mut head = Fields::new();
    head.insert("description".into(), json!(description));
    let mut tables = String::new();
    for (name, value) in settings(plan) {
        if let Value::Object(fields) = &value {
            tables.push_str(&table(&format!("[{name}]"), fields));
        } else {
            head.insert(name, value);
        }
    }

    // A file that doesn't mention clients gets the default clients.
    if plan.clients.is_empty() {
        head.insert("client".into(), json!([]));
    }
    if plan.clients != default_plan().clients {
        for client in &plan.clients {
            let fields = difference(fields_of(client), &client_defaults());
            tables.push_str(&table("[[client]]", &fields));
        }
    }
    for fault in &plan.faults {
        tables.push_str(&table("[[fault]]", &fault_fields(fault)));
    }
    format!("{}\n{tables}", assignments(&head).join("\n"))
}

/// Returns the fields that differ from their defaults, apart from the clients and the faults.
pub fn settings(plan: &Plan) -> Fields {
    let mut fields = difference(plan_fields(plan), &plan_fields(&default_plan()));
    fields.remove("client");
    fields.remove("fault");
    fields
}

/// Returns the plan with the default in the field at a JSON pointer, such as `/tuning/wallets`. Returns `None` if that
/// field has no default.
pub fn with_default(plan: &Plan, pointer: &str) -> Option<Plan> {
    let default = json!(default_plan()).pointer(pointer)?.clone();
    let mut tree = json!(plan);
    *tree.pointer_mut(pointer)? = default;
    serde_json::from_value(tree).ok()
}

/// Returns the fields of a struct. Other values have none.
pub fn fields_of(value: &impl Serialize) -> Fields {
    match json!(value) {
        Value::Object(fields) => fields,
        _ => Fields::new(),
    }
}

/// Returns the fields that a file has beside `kind`.
pub fn kind_fields(kind: &Kind) -> Fields {
    // Serde puts the fields of a variant into an object under the variant's name.
    let tagged = fields_of(kind);
    fields_of(&tagged.get(kind.name()))
}

/// Returns `name = value` for each field that is set.
pub fn assignments(fields: &Fields) -> Vec<String> {
    let mut names: Vec<&str> = fields.keys().map(String::as_str).collect();
    names.retain(|name| !fields[*name].is_null());
    names.sort_by_key(|name| FIRST_FIELDS.iter().position(|first| first == name).unwrap_or(usize::MAX));
    names.into_iter().map(|name| format!("{name} = {}", inline(&fields[name]))).collect()
}

/// Returns a variant without fields as a file spells it.
pub fn name_of(variant: &impl Serialize) -> String {
    json!(variant).as_str().unwrap_or_default().to_owned()
}

/// Returns the plan of an empty scenario file.
fn default_plan() -> Plan {
    Plan { allows_skipped_faults: false, ..Plan::quiet(0, 3, 8_000) }
}

/// Returns the defaults of a `[[client]]`. Its habits have no default.
fn client_defaults() -> Fields {
    let mut fields = fields_of(&default_plan().clients[0]);
    fields.remove("habits");
    fields
}

/// Returns the fields of a plan, without those that come from the command line.
fn plan_fields(plan: &Plan) -> Fields {
    let mut fields = fields_of(plan);
    fields.remove("seed");
    fields.remove("scenario");
    fields
}

/// Returns the fields of a fault as a file has them, all in one table.
fn fault_fields(fault: &Fault) -> Fields {
    let mut fields = kind_fields(&fault.kind);
    fields.insert("kind".into(), json!(fault.kind.name()));
    fields.insert("at_ms".into(), json!(fault.at_ms));
    if fault.for_ms > 0 {
        fields.insert("for_ms".into(), json!(fault.for_ms));
    }
    fields
}

/// Replaces each table of the list `name` by its conversion.
fn convert_tables(name: &str, list: &mut Value, convert: fn(Fields) -> Result<Value>) -> Result<()> {
    let Value::Array(tables) = list else { bail!("{name}: expected an array of tables; use [[{name}]]") };
    for (index, table) in tables.iter_mut().enumerate() {
        let Value::Object(fields) = table.take() else { bail!("{name}[{index}]: expected a table") };
        *table = convert(fields).map_err(|error| anyhow!("{name}[{index}].{error}"))?;
    }
    Ok(())
}

/// Adds the defaults to the fields that a file gives for a client.
fn complete_client(given: Fields) -> Result<Value> {
    ensure!(given.contains_key("habits"), "habits: missing field");
    let mut fields = client_defaults();
    overlay(&mut fields, given);
    Ok(Value::Object(fields))
}

/// Converts a fault of a file to the shape of [`Fault`].
fn nest_fault(mut fields: Fields) -> Result<Value> {
    let Some(Value::String(name)) = fields.remove("kind") else { bail!("kind: expected the name of a fault") };
    ensure!(KINDS.iter().any(|kind| kind.name == name), "kind: unknown fault `{name}`; see `jangbu-sim list`");
    let at_ms = fields.remove("at_ms");
    let for_ms = fields.remove("for_ms").unwrap_or(json!(0));

    let known = kind_fields(&Kind::example(&name));
    if let Some(unknown) = fields.keys().find(|field| !known.contains_key(field.as_str())) {
        let mut names = vec!["at_ms", "for_ms"];
        names.extend(known.keys().map(String::as_str));
        bail!("{unknown}: unknown field for `{name}`, expected one of {}", names.join(", "));
    }
    ensure!(at_ms.is_some(), "at_ms: missing field");

    // Serde expects a variant without fields as a string, and any other variant as an object under its name.
    let kind = if known.is_empty() {
        Value::String(name)
    } else {
        Value::Object(Fields::from_iter([(name, Value::Object(fields))]))
    };
    Ok(json!({ "at_ms": at_ms, "for_ms": for_ms, "kind": kind }))
}

/// Converts a tree of values to its type. An error begins with the wrong field, as a file spells it.
fn deserialize<T: DeserializeOwned>(tree: Value) -> Result<T> {
    serde_path_to_error::deserialize(tree).map_err(|error| {
        let path = error.path().to_string();
        let mut parts: Vec<&str> = path.split('.').collect();
        // What is `fault[2].kind.kill.node` in the tree is `fault[2].node` in the file.
        if matches!(parts[..], [_, "kind", _, ..]) {
            parts.drain(1..3);
        }
        anyhow!("{}: {}", parts.join("."), error.inner())
    })
}

/// Overwrites the fields that are given, also within tables.
fn overlay(fields: &mut Fields, given: Fields) {
    for (name, value) in given {
        let field = fields.entry(name).or_insert(Value::Null);
        match (field, value) {
            (Value::Object(table), Value::Object(given)) => overlay(table, given),
            (field, value) => *field = value,
        }
    }
}

/// Removes the fields that have their default, also within tables.
fn difference(mut fields: Fields, defaults: &Fields) -> Fields {
    fields.retain(|name, value| defaults.get(name) != Some(&*value));
    for (name, value) in &mut fields {
        if let Value::Object(table) = value
            && let Some(Value::Object(defaults)) = defaults.get(name)
        {
            *table = difference(std::mem::take(table), defaults);
        }
    }
    fields
}

fn table(header: &str, fields: &Fields) -> String {
    format!("\n{header}\n{}\n", assignments(fields).join("\n"))
}

/// Returns a value in TOML, as it stands to the right of `=`.
fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => toml::Value::String(text.clone()).to_string(),
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(inline)).join(", ")),
        Value::Object(fields) => format!("{{ {} }}", assignments(fields).join(", ")),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{plan::TERMS, scenarios};

    fn assert_round_trip(plan: Plan) {
        let text = write("A \"description\".", &plan);
        let read = parse(&text).unwrap_or_else(|error| panic!("{:?} {}: {error}\n{text}", plan.scenario, plan.seed));
        assert_eq!(read.plan, Plan { seed: 0, scenario: None, ..plan });
    }

    fn assert_refused(text: &str, field: &str) {
        let error = parse(text).expect_err(text).to_string();
        assert!(error.starts_with(&format!("{field}:")), "{text}\n{error}");
    }

    #[test]
    fn every_random_plan_is_valid_and_round_trips() {
        (0..2_000).map(Plan::of_seed).for_each(assert_round_trip);
    }

    #[test]
    fn every_scenario_is_valid_and_round_trips() {
        for scenario in scenarios::all() {
            (0..10).for_each(|seed| assert_round_trip(scenario.plan_of(seed)));
        }
    }

    #[test]
    fn a_plan_with_other_terms_and_no_clients_round_trips() {
        let vouchers = Some(format!("{TERMS}\n# Changed.\n"));
        assert_round_trip(Plan { vouchers, clients: Vec::new(), ..default_plan() });
    }

    #[test]
    fn the_document_has_a_valid_example_and_names_every_field() {
        let page = std::fs::read_to_string("../docs/internals/simulation-scenarios.md").unwrap();
        let example = page.split("```").nth(1).unwrap();
        parse(example.trim_start_matches("toml")).unwrap();
        let plan = default_plan();
        let tables = [plan_fields(&plan), fields_of(&plan.tuning), fields_of(&plan.clients[0])];
        for name in tables.iter().flat_map(|fields| fields.keys()) {
            assert!(page.contains(&format!("| `{name}` |")) || page.contains(&format!("[{name}]")), "{name}");
        }
    }

    #[test]
    fn defaults_are_not_written() {
        let mut plan = Plan { vouchers: Some(TERMS.into()), ..default_plan() };
        plan.tuning.wallets = 1;
        assert_eq!(write("Short.", &plan), "description = \"Short.\"\nvouchers = true\n\n[tuning]\nwallets = 1\n");
    }

    #[test]
    fn faults_are_sorted_and_may_name_nodes_that_have_joined() {
        let text = "fault = [{ at_ms = 900, kind = 'snapshot', node = 'n5' }, { at_ms = 100, kind = 'grow' }]";
        assert_eq!(parse(text).unwrap().plan.faults[0].kind, Kind::Grow);
        assert_refused(&text.replace("900", "50"), "fault[0].node");
    }

    #[test]
    fn a_wrong_setting_is_refused_by_name() {
        assert_refused("seed = 1", "seed");
        assert_refused("must_reech = []", "must_reech");
        assert_refused("must_reach = ['nothing']", "must_reach[0]");
        assert_refused("nodes = 0", "nodes");
        assert_refused("older = ['n4']", "older");
        assert_refused("vouchers = 'terms.toml'", "vouchers");
        assert_refused("tuning.walets = 1", "tuning.walets");
        assert_refused("tuning.wallets = 0", "tuning.wallets");
        assert_refused("[[client]]\nhabits = []", "client[0].habits");
        assert_refused("[[client]]\nhabits = ['Pay']", "client[0].habits[0]");
        assert_refused("[[fault]]\nat_ms = 8000\nkind = 'grow'", "fault[0].at_ms");
        assert_refused("[[fault]]\nat_ms = 1000\nkind = 'power-cut'", "fault[0].for_ms");
    }

    #[test]
    fn a_wrong_fault_is_refused_by_the_name_of_its_field() {
        let refused = |fields: &str, field: &str| {
            let text = format!("fault = [{{ at_ms = 5000, for_ms = 2000, {fields} }}]");
            assert_refused(&text, &format!("fault[0].{field}"));
        };
        refused("kind = 'Kill'", "kind");
        refused("kind = 'power-cut', node = 'n1'", "node");
        refused("kind = 'kill', node = 'n0'", "node");
        refused("kind = 'kill', node = 'n4'", "node");
        refused("kind = 'kill', node = 'follower-3'", "node");
        refused("kind = 'hold', a = 'n1', b = 'n1'", "b");
        refused("kind = 'partition', first = []", "first");
        refused("kind = 'partition', first = ['n1', 'n2', 'n3']", "first");
        refused("kind = 'duplicate', node = 'n1', percent = 101", "percent");
        refused("kind = 'ring'", "kind");
        refused("kind = 'finalize'", "kind");
        refused("kind = 'rolling-restart'", "for_ms");
    }
}
