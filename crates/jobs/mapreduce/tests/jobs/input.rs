//! MR-2: every record is read by exactly one map.

use std::fs;

use quorate_contracts::Random;
use quorate_mapreduce::job::Compression;
use quorate_mapreduce::standard;

use crate::harness::{Folder, streaming};

/// MR-2: one map reads each record.
#[test]
fn splits_of_any_size_yield_each_line_once() {
    for seed in 1..8 {
        let mut random = Random::new(seed);
        let text: String =
            (0..40).map(|_| ["a", "bcd", "\n", "\r", "\r\n"][random.below(5) as usize]).collect();
        let mut request = standard::sort();
        request.splitting.bytes_max = Some(seed);
        let unix = format!("x{text}").replace("\r\n", "\n").replace('\r', "\n");
        let mut expected: Vec<_> = unix.lines().collect();
        expected.sort_unstable();
        assert_eq!(
            Folder::with_input(format!("\u{feff}x{text}")).run(request).sorted_lines(),
            expected,
            "seed {seed}"
        );
    }
}

#[test]
fn folders_are_read_recursively_without_hidden_files() {
    let folder = Folder::with_input("");
    for name in ["b/c", "d", "_SUCCESS", ".crc", "_logs/e"] {
        folder.write(&format!("in/{name}"), name);
    }
    assert_eq!(folder.run(standard::grep("")).parts, ["", "b/c\n", "d\n"]);
}

#[test]
fn compressed_output_is_valid_input_unless_it_is_truncated() {
    for compression in [Compression::Gzip, Compression::Bzip2, Compression::Zlib] {
        let folder = Folder::with_input("b\na\n");
        let mut request = standard::sort();
        request.splitting.bytes_max = Some(2);
        let mut packing = request.clone();
        packing.job.output.compression = Some(compression);
        folder.run(packing);
        let name = folder.names("out").pop().unwrap();
        let packed = fs::read(folder.path("out").join(&name)).unwrap();
        folder.write(&format!("in/{name}"), &packed);
        assert_eq!(folder.run(request.clone()).text(), "a\na\nb\nb\n");
        folder.write(&format!("in/{name}"), &packed[..packed.len() - 6]);
        assert!(folder.attempt(request).message().contains(&name));
    }
}

#[test]
fn n_lines_go_to_each_map_with_their_offsets() {
    let options = "-inputformat org.apache.hadoop.mapred.lib.NLineInputFormat -D mapred.line.input.format.linespermap=2 -reducer NONE";
    assert_eq!(
        Folder::with_input("a\nbb\r\nc").run(streaming(options)).parts,
        ["0\ta\n2\tbb\n", "6\tc\n"]
    );
}
