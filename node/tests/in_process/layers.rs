//! The node's modules import only the modules that the head of `lib.rs` lists below them.

use std::{fs, path::Path};

#[test]
fn no_module_imports_a_higher_one() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let lib = fs::read_to_string(sources.join("lib.rs")).unwrap();
    let table = lib.split("```").nth(3).unwrap();
    let layers: Vec<&str> = table.lines().filter_map(|line| line.split_whitespace().nth(1)).collect();
    assert_eq!(layers.len(), lib.matches("\npub mod ").count(), "the table must list every module");

    for (position, module) in layers.iter().enumerate() {
        let code = code_of(&sources.join(module));
        for import in imports(&code) {
            assert!(!layers[..position].contains(&import), "`{module}` imports `{import}`, which is above it");
        }
    }
}

/// Returns the code of a module and of its descendants, without comments.
fn code_of(module: &Path) -> String {
    let source = fs::read_to_string(module.with_extension("rs")).unwrap();
    let mut code: String = source.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    for child in fs::read_dir(module).into_iter().flatten() {
        let path = child.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            code += &code_of(&path.with_extension(""));
        }
    }
    code
}

/// Returns the first name of each path that begins with `crate::`, including those in `crate::{…}`.
fn imports(code: &str) -> Vec<&str> {
    let mut paths = Vec::new();
    for rest in code.split("crate::").skip(1) {
        paths.push(rest);
        let mut depth = 0;
        for (offset, character) in rest.char_indices() {
            depth += i32::from(character == '{') - i32::from(character == '}');
            match (depth, character) {
                (0, _) => break,
                (1, '{' | ',') => paths.push(rest[offset + 1..].trim_start()),
                _ => {}
            }
        }
    }
    paths.iter().filter_map(|path| path.split(|character: char| !character.is_alphanumeric()).next()).collect()
}
