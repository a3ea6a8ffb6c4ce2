//! MR-10: the built-in jobs agree with sequential programs, on the text of the Apache License.

use std::collections::BTreeMap;

use quorate_mapreduce::plan::Request;
use quorate_mapreduce::standard;

use crate::harness::{Folder, Ran};

const TEXT: &str = include_str!("../../../../../LICENSE");

fn run(mut request: Request) -> Ran {
    request.splitting.maps = Some(4);
    request.reduces.get_or_insert(3);
    Folder::with_input(TEXT).run(request)
}

fn counts<'a>(words: impl Iterator<Item = &'a str>) -> Vec<(&'a str, usize)> {
    let mut counts = BTreeMap::new();
    words.for_each(|word| *counts.entry(word).or_default() += 1);
    counts.into_iter().collect()
}

fn lines(counts: &[(&str, usize)]) -> Vec<String> {
    counts.iter().map(|(word, count)| format!("{word}\t{count}")).collect()
}

/// MR-10: the counts equal those of a sequential program.
#[test]
fn wordcount() {
    assert_eq!(
        run(standard::wordcount(None)).sorted_lines(),
        lines(&counts(TEXT.split_whitespace()))
    );
}

#[test]
fn wordcount_can_count_the_values_of_one_field() {
    let seventh = TEXT.lines().filter_map(|line| line.split_whitespace().nth(6));
    assert_eq!(run(standard::wordcount(Some(7))).sorted_lines(), lines(&counts(seventh)));
}

#[test]
fn top() {
    let mut expected = counts(TEXT.split_whitespace());
    expected.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    assert_eq!(run(standard::top(None, 50)).text(), lines(&expected[..50]).join("\n") + "\n");
}

#[test]
fn grep() {
    let matching =
        |test: fn(&&str) -> bool| TEXT.split_inclusive('\n').filter(test).collect::<String>();
    assert_eq!(run(standard::grep("Work")).text(), matching(|line| line.contains("Work")));
    assert_eq!(
        run(standard::grep(r"(?i)\bOF$")).text(),
        matching(|line| line.to_lowercase().ends_with(" of\n"))
    );
    assert_eq!(
        Folder::with_input("größe\ngrosse\n").run(standard::grep("^gr(ö|ü)")).text(),
        "größe\n"
    );
}

#[test]
fn sort() {
    let mut expected: Vec<_> = TEXT.lines().collect();
    expected.sort_unstable();
    assert_eq!(run(standard::sort()).text(), expected.join("\n") + "\n");
}

#[test]
fn index_names_documents_by_key_or_by_file() {
    let folder = Folder::with_input("two\tÉté, the\tsummer\none\tThe end; THE.\n");
    let mut keyed = Request { reduces: Some(3), ..standard::index() };
    keyed.job.key_separator = Some("\t".into());
    assert_eq!(
        folder.run(keyed).sorted_lines(),
        ["end\t1 one", "summer\t1 two", "the\t2 one\t1 two", "été\t1 two"]
    );
    assert_eq!(
        folder.run(standard::index()).sorted_lines()[0],
        format!("end\t1 {}", folder.path("in/a").display())
    );
}

#[test]
fn index_keeps_the_words_of_all_scripts_whole() {
    let long = "長".repeat(60);
    let whole = ["हिन्दी", "தமிழ்", "বাংলা", "น้ำ", "עִבְרִית", "می\u{200c}خواهم", &long];
    let changed =
        [("Cafe\u{301}", "café"), ("Sil\u{ad}be", "silbe"), ("\u{200f}ΟΔΟΣ\u{200e}", "οδος")];
    for (text, word) in whole.map(|word| (word, word)).into_iter().chain(changed) {
        let mut request = standard::index();
        request.job.key_separator = Some("\t".into());
        let ran = Folder::with_input(format!("doc\t({text})। ❤\u{fe0f} {text}\n")).run(request);
        assert_eq!(ran.text(), format!("{word}\t2 doc\n"));
    }
}

#[test]
fn grep_matches_characters_and_still_finds_bytes() {
    let folder = Folder::with_input(["ОШИБКА\nя\nnaïve\n".as_bytes(), b"a\xe9z\n"].concat());
    for (pattern, found) in [
        ("(?i)ошибка", "ОШИБКА\n"),
        ("^.$", "я\n"),
        ("^[а-я]+$", "я\n"),
        (r"^\w{5}$", "naïve\n"),
        (r"\bve", ""),
        (r"\p{Cyrillic}{2}", "ОШИБКА\n"),
        ("^a.z", "a\u{fffd}z\n"),
        (r"\xE9", "a\u{fffd}z\n"),
    ] {
        assert_eq!(folder.run(standard::grep(pattern)).text(), found, "{pattern}");
    }
}
