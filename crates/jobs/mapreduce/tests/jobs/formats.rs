//! Compressed input is read, and other binary input is refused with its cause.

use std::io::{Cursor, Read, Write};

use quorate_contracts::Random;
use quorate_mapreduce::compression::decompress;
use quorate_mapreduce::job::{Format, Options};
use quorate_mapreduce::standard;

use crate::harness::Folder;

fn text() -> String {
    "red fox\n".repeat(200)
}

/// Files with [`text`]. Hadoop 3.4.1 wrote the first two with a buffer of 512 bytes. The commands
/// `zstd` and `lz4` wrote the next two, which have several frames.
fn compressed() -> Vec<(&'static str, Vec<u8>)> {
    let mut framed = snap::write::FrameEncoder::new(Vec::new());
    framed.write_all(text().as_bytes()).unwrap();
    let raw = snap::raw::Encoder::new().compress_vec(text().as_bytes()).unwrap();
    let java = [&b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01"[..], &(raw.len() as u32).to_be_bytes(), &raw]
        .concat();
    let mut half = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
    half.write_all(&text().as_bytes()[..800]).unwrap();
    vec![
        ("hadoop.snappy", include_bytes!("../fixtures/hadoop.snappy").into()),
        ("hadoop.lz4", include_bytes!("../fixtures/hadoop.lz4").into()),
        ("frames.zst", include_bytes!("../fixtures/frames.zst").into()),
        ("frames.lz4", include_bytes!("../fixtures/frames.lz4").into()),
        ("frames.sz", framed.into_inner().unwrap()),
        ("java.snappy", java),
        ("concatenated.deflate", half.finish().unwrap().repeat(2)),
    ]
}

fn with_file(name: &str, bytes: &[u8]) -> Folder {
    let folder = Folder::with_input("");
    folder.write(&format!("in/{name}"), bytes);
    folder
}

#[test]
fn each_codec_is_read_by_jobs_and_by_hadoop_fs_text() {
    for (name, bytes) in compressed() {
        let mut request = standard::wordcount(None);
        request.splitting.bytes_max = Some(10);
        assert_eq!(with_file(name, &bytes).run(request).text(), "fox\t200\nred\t200\n", "{name}");
        let mut printed = String::new();
        decompress(name, Box::new(Cursor::new(bytes)))
            .unwrap()
            .read_to_string(&mut printed)
            .unwrap();
        assert!(printed == text(), "{name}");
    }
}

#[test]
fn a_truncated_or_damaged_file_fails_the_job() {
    for (name, mut bytes) in compressed() {
        let ran = with_file(name, &bytes[..bytes.len() - 5]).attempt(standard::sort());
        assert!(ran.message().contains(name), "{}", ran.message());
        if name.starts_with("frames") {
            let at = memchr::memmem::find(&bytes, b"fox").unwrap();
            bytes[at] = b'b';
            assert!(with_file(name, &bytes).attempt(standard::sort()).message().contains(name));
        }
    }
}

#[test]
fn other_binary_input_fails_with_its_format() {
    let mut tar = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(2);
    tar.append_data(&mut header, "a.txt", &b"a\n"[..]).unwrap();
    let tar = tar.into_inner().unwrap();
    let mut random = Random::new(1);
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(&tar).unwrap();
    let noise: Vec<_> = (0..500).map(|_| random.below(256) as u8).collect();
    let cases: &[(&str, &[u8], &str)] = &[
        ("a.snappy.parquet", b"PAR1\x15\x04\x15\x16\x15\x1aL\x15\x02\x15\0\x12\0\0", "Parquet"),
        ("b", b"Obj\x01\x04\x14avro.codec", "Avro"),
        ("b", b"ORC\n\x0b\n\x03\0\0\0", "ORC"),
        ("b", b"SEQ\x06\x19org.apache.hadoop.io.Text", "SequenceFile"),
        ("b.xlsx", b"PK\x03\x04\x14\0", "Office"),
        ("b.xz", b"\xfd7zXZ\0\0", "xz"),
        ("b.lzo", b"\x89LZO\0\r\n", "LZO"),
        ("b.tar", &tar, "tar archive"),
        ("b.tgz", &packed.finish().unwrap(), "tar archive"),
        ("b.GZ", b"\x1f\x8b\x08", "add .gz"),
        ("b", include_bytes!("../fixtures/frames.zst"), "add .zst"),
        ("b", b"\xf5\x01", "--format records"),
        ("b", b"\xff\xfea\0", "--encoding utf-16"),
        ("b", b"\0a\0b\0\n", "--encoding utf-16be"),
        ("b", b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        ("b", &noise, "binary data"),
        ("b.snappy", b"plain text\n", "block format"),
    ];
    for (name, bytes, cause) in cases {
        let ran = with_file(name, bytes).attempt(standard::sort());
        assert!(ran.message().contains(cause) && ran.message().contains(name), "{}", ran.message());
    }
}

#[test]
fn text_that_resembles_binary_data_is_read() {
    for text in [
        &b"ORC and PAR1\n"[..],
        b"ORCHID\x01caf\xe9\n",
        b"a\n\0\0\0\0\0\0\0\0b\n",
        b"\x1b[31ma\x01b\x02c\x03d\n",
    ] {
        assert_eq!(
            Folder::with_input(text).run(standard::grep("")).text(),
            String::from_utf8_lossy(text)
        );
    }
}

#[test]
fn text_is_not_taken_for_framed_records() {
    let mut request = standard::sort();
    request.job.format = Format::Records;
    assert!(Folder::with_input("a\n").attempt(request).message().contains("--format text"));
}

#[test]
fn another_encoding_is_converted_or_reported() {
    let wide: Vec<_> =
        "\u{feff}café\r\nthé\r\n".encode_utf16().flat_map(u16::to_be_bytes).collect();
    let job = |label: &str| {
        let mut request = standard::sort();
        let mut options = Options::default();
        request.splitting.bytes_max = Some(3);
        options.encoding = Some(label.into());
        (request, options)
    };
    for (label, bytes) in [("UTF-16", &wide[..]), ("latin-1", b"caf\xe9\nth\xe9")] {
        assert_eq!(Folder::with_input(bytes).run(job(label)).text(), "café\nthé\n");
    }
    let latin = Folder::with_input(b"caf\xe9\n");
    assert!(latin.attempt(job("utf-8")).message().contains("not valid UTF-8"));
    assert!(latin.plan(job("klingon")).is_err());
    for request in
        [standard::wordcount(None), standard::index(), standard::grep("é"), standard::grep("(?i)É")]
    {
        assert!(latin.run(request).warnings().contains("--encoding"));
    }
}
