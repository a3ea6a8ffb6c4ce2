//! The test cases. Each gets an operator whose root directory does not exist yet.

use std::fmt::Debug;
use std::pin::Pin;
use std::time::{Duration, SystemTime};

use opendal::{ErrorKind, Operator, Result};

/// Where opendal keeps the chunks of an unfinished write.
pub const STAGING: &str = ".staging/";

const MIB: usize = 1 << 20;

type Case = fn(Operator) -> Pin<Box<dyn Future<Output = Result<()>> + Send>>;

macro_rules! cases {
    ($($name:ident,)*) => {
        &[$((stringify!($name), |files| Box::pin($name(files))),)*]
    };
}

pub const ALL: &[(&str, Case)] = cases![
    write_and_read_back,
    write_replaces_a_file,
    chunked_write_appears_on_close,
    concurrent_chunks_keep_their_order,
    aborted_write_keeps_the_old_file,
    chunked_write_into_a_missing_directory_fails,
    append_creates_and_extends,
    append_in_chunks,
    read_ranges,
    read_in_concurrent_chunks,
    read_past_the_end,
    stat_files_and_directories,
    create_dir_is_recursive_and_idempotent,
    list_one_level,
    list_recursively,
    list_by_prefix,
    list_several_pages,
    delete_files_and_empty_directories,
    delete_recursively,
    unusual_names,
    missing_paths,
    files_and_directories_do_not_replace_each_other,
];

/// Pseudo-random bytes, so that a misplaced range never matches.
fn content(seed: u64, length: usize) -> Vec<u8> {
    let mut state = seed;
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state.to_be_bytes()[0]
    };
    std::iter::repeat_with(next).take(length).collect()
}

async fn assert_content(files: &Operator, path: &str, expected: &[u8]) -> Result<()> {
    assert_eq!(files.stat(path).await?.content_length(), expected.len() as u64, "{path}");
    assert!(files.read(path).await?.to_vec() == expected, "{path} has the wrong content");
    Ok(())
}

#[track_caller]
fn assert_fails(result: Result<impl Debug>, kind: ErrorKind) {
    let error = result.expect_err("the request must fail");
    assert_eq!(error.kind(), kind, "{error}");
}

/// The sorted paths of a listing. opendal includes the directory itself.
async fn list(files: &Operator, path: &str, recursive: bool) -> Result<Vec<String>> {
    let entries = files.list_with(path).recursive(recursive).await?;
    let mut paths: Vec<_> = entries.iter().map(|entry| entry.path().to_owned()).collect();
    paths.sort();
    Ok(paths)
}

/// Creates a directory tree in which each file contains its path.
async fn create_tree(files: &Operator) -> Result<()> {
    for path in ["top/a", "top/ab", "top/sub/b", "top/sub/deep/c", "topmost"] {
        files.write(path, path).await?;
    }
    files.create_dir("top/empty/").await
}

async fn write_and_read_back(files: Operator) -> Result<()> {
    for length in [0, 1, 4096, MIB - 1, MIB, 5 * MIB + 1] {
        let path = format!("new/parents/{length}");
        let bytes = content(1, length);
        files.write(&path, bytes.clone()).await?;
        assert_content(&files, &path, &bytes).await?;
    }
    Ok(())
}

async fn write_replaces_a_file(files: Operator) -> Result<()> {
    for (seed, length) in [(1, 1000), (2, 2 * MIB), (3, 10), (4, 0)] {
        files.write("file", content(seed, length)).await?;
        assert_content(&files, "file", &content(seed, length)).await?;
    }
    Ok(())
}

async fn chunked_write_appears_on_close(files: Operator) -> Result<()> {
    files.write("file", "old").await?;
    let bytes = content(1, 3 * MIB + 17);
    let mut writer = files.writer("file").await?;
    for chunk in bytes.chunks(MIB - 1) {
        writer.write(chunk.to_vec()).await?;
    }
    assert!(list(&files, STAGING, false).await?.len() > 2, "several chunks are staged");
    assert_content(&files, "file", b"old").await?;
    writer.close().await?;
    assert_content(&files, "file", &bytes).await?;
    assert_eq!(list(&files, STAGING, false).await?, [STAGING]);
    Ok(())
}

async fn concurrent_chunks_keep_their_order(files: Operator) -> Result<()> {
    let bytes = content(1, 4 * MIB + 5);
    let mut writer = files.writer_with("file").chunk(MIB / 4).concurrent(8).await?;
    for piece in bytes.chunks(100_000) {
        writer.write(piece.to_vec()).await?;
    }
    writer.close().await?;
    assert_content(&files, "file", &bytes).await
}

async fn aborted_write_keeps_the_old_file(files: Operator) -> Result<()> {
    files.write("file", "old").await?;
    let mut writer = files.writer("file").await?;
    for seed in 0..4 {
        writer.write(content(seed, 1000)).await?;
    }
    writer.abort().await?;
    assert_content(&files, "file", b"old").await
}

/// HDFS answers the final `RENAME` with `false`, which opendal takes for success. Quorate reports
/// an error, so that the data is not lost silently.
async fn chunked_write_into_a_missing_directory_fails(files: Operator) -> Result<()> {
    let mut writer = files.writer("missing/file").await?;
    for seed in 0..3 {
        writer.write(content(seed, 1000)).await?;
    }
    assert_fails(writer.close().await, ErrorKind::NotFound);
    assert!(!files.exists("missing/file").await?);
    Ok(())
}

async fn append_creates_and_extends(files: Operator) -> Result<()> {
    let mut expected = Vec::new();
    for (seed, length) in [(1, 10), (2, MIB + 1), (3, 1)] {
        files.write_with("log", content(seed, length)).append(true).await?;
        expected.extend(content(seed, length));
        assert_content(&files, "log", &expected).await?;
    }
    Ok(())
}

async fn append_in_chunks(files: Operator) -> Result<()> {
    let bytes = content(1, 2 * MIB);
    let (first, rest) = bytes.split_at(100);
    files.write("log", first.to_vec()).await?;
    let mut writer = files.writer_with("log").append(true).await?;
    for chunk in rest.chunks(300_000) {
        writer.write(chunk.to_vec()).await?;
    }
    writer.close().await?;
    assert_content(&files, "log", &bytes).await
}

/// The file consists of several concatenated parts, and some ranges cross their boundaries.
async fn read_ranges(files: Operator) -> Result<()> {
    let bytes = content(1, 3 * MIB);
    let mut writer = files.writer("file").await?;
    for chunk in bytes.chunks(MIB) {
        writer.write(chunk.to_vec()).await?;
    }
    writer.close().await?;

    let end = bytes.len();
    for (from, to) in [(0, 1), (1, 70_000), (MIB - 1, MIB + 1), (5, end - 5), (end - 1, end)] {
        let read = files.read_with("file").range(from as u64..to as u64).await?;
        assert!(read.to_vec() == bytes[from..to], "{from}..{to}");
        let read = files.read_with("file").range(from as u64..).await?;
        assert!(read.to_vec() == bytes[from..], "{from}..");
    }
    Ok(())
}

async fn read_in_concurrent_chunks(files: Operator) -> Result<()> {
    let bytes = content(1, 2 * MIB + 3);
    files.write("file", bytes.clone()).await?;
    let reader = files.reader_with("file").chunk(100_000).concurrent(8).await?;
    assert!(reader.read(..).await?.to_vec() == bytes);
    let parts = reader.fetch(vec![2_000_000..2_000_100, 3..9]).await?;
    assert_eq!(parts[0].to_vec(), bytes[2_000_000..2_000_100]);
    assert_eq!(parts[1].to_vec(), bytes[3..9]);
    Ok(())
}

async fn read_past_the_end(files: Operator) -> Result<()> {
    files.write("file", "0123456789").await?;
    // The status is 403, as in HDFS.
    assert_fails(files.read_with("file").range(11..20).await, ErrorKind::PermissionDenied);
    Ok(())
}

async fn stat_files_and_directories(files: Operator) -> Result<()> {
    // Allows for rounding and for the server's clock.
    let margin = Duration::from_secs(60);
    let before = SystemTime::now();
    files.write("directory/file", "12345").await?;

    let file = files.stat("directory/file").await?;
    assert!(file.is_file());
    assert_eq!(file.content_length(), 5);
    let modified = SystemTime::from(file.last_modified().expect("a file has a time"));
    assert!((before - margin..SystemTime::now() + margin).contains(&modified), "{modified:?}");

    assert!(files.stat("directory").await?.is_dir());
    assert!(files.stat("directory/").await?.is_dir());
    assert_fails(files.stat("directory/file/").await, ErrorKind::NotFound);
    Ok(())
}

async fn create_dir_is_recursive_and_idempotent(files: Operator) -> Result<()> {
    files.create_dir("a/b/c/").await?;
    files.write("a/b/c/file", "kept").await?;
    files.create_dir("a/b/c/").await?;
    assert_eq!(list(&files, "a/", true).await?, ["a/", "a/b/", "a/b/c/", "a/b/c/file"]);
    Ok(())
}

async fn list_one_level(files: Operator) -> Result<()> {
    create_tree(&files).await?;
    let expected = ["top/", "top/a", "top/ab", "top/empty/", "top/sub/"];
    assert_eq!(list(&files, "top/", false).await?, expected);
    assert_eq!(list(&files, "top/empty/", false).await?, ["top/empty/"]);
    assert_eq!(list(&files, "/", false).await?, ["/", "top/", "topmost"]);

    for entry in files.list("top/").await?.iter().filter(|entry| entry.metadata().is_file()) {
        let listed = entry.metadata();
        let stat = files.stat(entry.path()).await?;
        assert_eq!(listed.content_length(), entry.path().len() as u64);
        assert_eq!(listed.last_modified(), stat.last_modified());
    }
    Ok(())
}

async fn list_recursively(files: Operator) -> Result<()> {
    create_tree(&files).await?;
    let expected = "top/ top/a top/ab top/empty/ top/sub/ top/sub/b top/sub/deep/ top/sub/deep/c";
    assert_eq!(list(&files, "top/", true).await?.join(" "), expected);
    Ok(())
}

async fn list_by_prefix(files: Operator) -> Result<()> {
    create_tree(&files).await?;
    assert_eq!(list(&files, "top/a", false).await?, ["top/a", "top/ab"]);
    assert_eq!(list(&files, "top/sub/d", true).await?, ["top/sub/deep/", "top/sub/deep/c"]);
    Ok(())
}

/// A page has 1,000 entries. The next page starts after a name that needs percent-encoding.
async fn list_several_pages(files: Operator) -> Result<()> {
    let mut expected: Vec<_> = (0..2100).map(|i| format!("many/{i:04} &+é/")).collect();
    let mut tasks = tokio::task::JoinSet::new();
    for paths in expected.chunks(100) {
        let files = files.clone();
        let paths = paths.to_vec();
        tasks.spawn(async move {
            for path in paths {
                files.create_dir(&path).await?;
            }
            Ok(())
        });
    }
    tasks.join_all().await.into_iter().collect::<Result<()>>()?;
    expected.insert(0, "many/".into());
    let listed = list(&files, "many/", false).await?;
    assert!(listed == expected, "{} entries instead of {}", listed.len(), expected.len());
    Ok(())
}

async fn delete_files_and_empty_directories(files: Operator) -> Result<()> {
    create_tree(&files).await?;
    files.delete("top/a").await?;
    files.delete("top/empty/").await?;
    files.delete_iter(["top/ab", "top/sub/b"]).await?;
    assert_fails(files.delete("top/sub/").await, ErrorKind::PermissionDenied);
    let expected = ["top/", "top/sub/", "top/sub/deep/", "top/sub/deep/c"];
    assert_eq!(list(&files, "top/", true).await?, expected);
    Ok(())
}

async fn delete_recursively(files: Operator) -> Result<()> {
    create_tree(&files).await?;
    files.delete_with("top/").recursive(true).await?;
    assert_eq!(list(&files, "/", false).await?, ["/", "topmost"]);
    Ok(())
}

/// Each name passes through a URL path, a redirect, a query parameter and a JSON reply.
async fn unusual_names(files: Operator) -> Result<()> {
    let longest = "n".repeat(255);
    let names =
        ["a b", "a+b", "a%20b", "100%", "q?x=1&y#z", "[*]{;,}", "'\"\\", "é日本🦀", &longest];
    for name in names {
        let directory = format!("{name}/");
        let path = format!("{name}/{name}");
        files.create_dir(&directory).await?;
        let mut writer = files.writer(&path).await?;
        writer.write("one ").await?;
        writer.write("two ").await?;
        writer.close().await?;
        files.write_with(&path, "three").append(true).await?;
        assert_content(&files, &path, b"one two three").await?;

        files.write(&path, "replaced").await?;
        assert_content(&files, &path, b"replaced").await?;
        assert_eq!(list(&files, &directory, false).await?, [directory.as_str(), &path]);
        files.delete(&path).await?;
        assert!(!files.exists(&path).await?, "{path}");
    }
    Ok(())
}

async fn missing_paths(files: Operator) -> Result<()> {
    assert_fails(files.stat("missing").await, ErrorKind::NotFound);
    assert_fails(files.stat("missing/").await, ErrorKind::NotFound);
    assert_fails(files.read("missing").await, ErrorKind::NotFound);
    assert_fails(files.read_with("missing").range(1..2).await, ErrorKind::NotFound);
    assert!(files.list("missing/").await?.is_empty());
    files.delete("missing").await
}

async fn files_and_directories_do_not_replace_each_other(files: Operator) -> Result<()> {
    files.write("directory/file", "kept").await?;
    assert_fails(files.write("directory", "x").await, ErrorKind::PermissionDenied);
    assert_fails(files.write("directory/file/below", "x").await, ErrorKind::PermissionDenied);
    assert_fails(files.create_dir("directory/file/").await, ErrorKind::PermissionDenied);
    assert_fails(files.read("directory").await, ErrorKind::NotFound);
    assert_content(&files, "directory/file", b"kept").await
}
