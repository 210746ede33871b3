//! Token files that change, vanish or are damaged.

use std::{fs, os::unix::fs::symlink};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_swapped_symbolic_link_is_noticed_within_a_second() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let project = |name: &str| {
        fs::create_dir(path(name)).unwrap();
        fs::write(path(name).join("token"), format!("a.b.{name}\n")).unwrap();
        symlink(name, path("..data_tmp")).unwrap();
        fs::rename(path("..data_tmp"), path("..data")).unwrap();
    };
    project("old");
    symlink("..data/token", path("token")).unwrap();
    let source = TokenSource::file(path("token")).unwrap();

    project("new");
    assert_eq!(source.header(), "Bearer a.b.old");
    tokio::time::sleep(RELOAD_INTERVAL).await;
    assert_eq!(source.header(), "Bearer a.b.new");
    source.reload();
    assert_eq!(source.version(), 1);
}

#[test]
fn an_unusable_file_is_refused_at_first_and_ignored_later() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("token");
    fs::write(&path, "\u{feff}a.b.c\r\n").unwrap();
    let source = TokenSource::file(&path).unwrap();

    let too_long = format!("a.b.{}", "c".repeat(small_file::BYTES_MAX as usize));
    for content in ["", "hunter2", "jangbu.shop.hunter2", "a.b.c\nhunter2", &too_long] {
        fs::write(&path, content).unwrap();
        assert!(!TokenSource::file(&path).unwrap_err().to_string().contains("hunter2"));
        source.reload();
    }
    fs::remove_file(&path).unwrap();
    source.reload();
    assert_eq!(source.current().reveal(), "a.b.c");
    assert!(!format!("{source:?}").contains("a.b.c"));
}
