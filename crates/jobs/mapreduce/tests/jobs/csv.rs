//! A table gives the same rows however it was saved, or an error that names the cause.

use quorate_mapreduce::job::{Csv, Options, Quoting};
use quorate_mapreduce::plan::Request;
use quorate_mapreduce::standard;

use crate::harness::Folder;

const CLEAN: &str = "name,city,n\nAnn,\"Zürich, CH\",2\n\"Bo \"\"B\"\"\",\"New\nYork\",10\n";
const ROWS: &str = "Ann\tZürich, CH\t2\nBo \"B\"\tNew\\nYork\t10\n";

fn table(mut request: Request, change: impl Fn(&mut Csv)) -> (Request, Options) {
    let mut csv = Csv::default();
    let mut options = Options::default();
    change(&mut csv);
    request.splitting.bytes_max = Some(7);
    options.csv = Some(csv);
    (request, options)
}

fn all_rows() -> (Request, Options) {
    table(standard::grep(""), |_| {})
}

#[test]
fn the_way_of_saving_does_not_change_the_rows() {
    let with =
        |delimiter: &str| CLEAN.replace(',', delimiter).replace(&format!("{delimiter} CH"), ", CH");
    let texts = [
        CLEAN.into(),
        CLEAN.trim_end().into(),
        CLEAN.replace('\n', "\r\n"),
        CLEAN.replace('\n', "\r"),
        format!("\u{feff}{CLEAN}\x1a"),
        format!("\n{CLEAN}\n,,\n \n"),
        format!("{CLEAN}\u{feff}name,city,n\n"),
        CLEAN.replace(",n\n", ",n,,\n").replace("2\n", "2,,\n"),
        with(";").replace("\"Zürich, CH\"", "Zürich, CH"),
        with("\t"),
        with("|"),
        format!("sep=:\n{}", with(":")),
    ];
    let wide =
        format!("\u{feff}{}", with("\t")).encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in texts.map(String::into_bytes).into_iter().chain([wide]) {
        let ran = Folder::with_input(&bytes).run(all_rows());
        assert_eq!(
            (ran.text().as_str(), ran.warnings().as_str()),
            (ROWS, ""),
            "{}",
            bytes.escape_ascii()
        );
    }
    assert_eq!(Folder::with_input("a, b\n1, 2\n").run(all_rows()).text(), "1\t2\n");
    assert_eq!(Folder::with_input("\n").run(all_rows()).text(), "");
}

#[test]
fn a_table_that_would_be_misread_fails_with_the_line() {
    for (text, line, cause) in [
        (format!("Report\n\n{CLEAN}"), 3, "--skip-lines"),
        (format!("Report,,\n{CLEAN}"), 1, "title"),
        (format!("{CLEAN}Total,12\n"), 5, "has 2 cells"),
        (format!("{CLEAN}Cy,Bern, CH,3\n"), 5, "has 4 cells"),
        (format!("{CLEAN}Cy,\"Bern,3\nDi,Rome,4\n"), 5, "not closed"),
        (format!("{CLEAN}city,name,n\nBern,Cy,3\n"), 5, "another order"),
        ("a,b;c\n".into(), 1, "--delimiter"),
    ] {
        let ran = Folder::with_input(text).attempt(all_rows());
        assert!(
            ran.message().starts_with(&format!("line {line} ")) && ran.message().contains(cause),
            "{}",
            ran.message()
        );
    }
}

#[test]
fn columns_are_found_by_name_in_each_file() {
    let folder = Folder::with_input(CLEAN);
    folder.write("in/b", " City ;name\nZürich, CH;Cy\n");
    let columns = |names: &'static [&str]| {
        move |csv: &mut Csv| csv.columns = names.iter().map(|it| (*it).into()).collect()
    };
    let ran = folder.run(table(standard::top(Some(1), 1), columns(&["city"])));
    assert_eq!(ran.text(), "Zürich, CH\t2\n");
    assert_eq!(
        Folder::with_input(CLEAN).run(table(standard::wordcount(None), columns(&["2"]))).text(),
        "CH\t1\nNew\t1\nYork\t1\nZürich,\t1\n"
    );
    let refusal = folder.refusal(table(standard::wordcount(None), columns(&["2"])));
    assert!(refusal.contains("in/b has the columns \"name\""), "{refusal}");
    assert!(
        folder
            .attempt(table(standard::sort(), columns(&["town"])))
            .message()
            .contains("has no column `town`")
    );
}

#[test]
fn files_give_the_columns_of_the_first_or_are_refused() {
    let folder = Folder::with_input("name,city\nAnn,Rome\n");
    folder.write("in/b", "City;name;\nBern;Bo;\n");
    folder.write("in/c", "\n");
    assert_eq!(folder.run(all_rows()).text(), "Ann\tRome\nBo\tBern\n");

    folder.write("in/b", "name,town\nBo,Bern\n");
    let refusal = folder.refusal(all_rows());
    assert!(refusal.contains("in/b has the columns") && refusal.contains("--columns"), "{refusal}");
    let by_name = table(standard::grep(""), |csv| csv.columns = vec!["name".into()]);
    assert_eq!(folder.run(by_name).text(), "Ann\nBo\n");
    let by_position = table(standard::grep(""), |csv| {
        csv.has_no_header = true;
        csv.skipped_lines = 1;
    });
    assert_eq!(folder.run(by_position).text(), "Ann\tRome\nBo\tBern\n");
}

#[test]
fn quotes_that_may_be_text_need_an_option() {
    let with = |quoting| table(standard::grep(""), move |csv| csv.quoting = Some(quoting));
    for (rows, as_csv) in [
        ("1\t\"Heroes\n2\tLow\n3\tSingle 12\"\n", "1\tHeroes\\n2\\tLow\\n3\\tSingle 12\n"),
        ("1\t\"Weird Al\" sings\n", "1\tWeird Al sings\n"),
    ] {
        let folder = Folder::with_input(format!("id\ttitle\n{rows}"));
        let ran = folder.attempt(all_rows());
        assert!(ran.message().starts_with("line 2 ") && ran.message().contains("--quoting"));
        assert_eq!(folder.run(with(Quoting::None)).text(), rows);
        assert_eq!(folder.run(with(Quoting::Csv)).text(), as_csv);
    }
    let inches = "1\tSingle 12\"\n2\tthe \"B\" side\n";
    assert_eq!(Folder::with_input(format!("id\ttitle\n{inches}")).run(all_rows()).text(), inches);
}

#[test]
fn a_title_can_be_skipped_and_a_header_can_be_absent() {
    let titled = Folder::with_input(format!("Report \"7\n\n{CLEAN}"));
    let sorted = Request { reduces: Some(2), ..standard::sort() };
    assert_eq!(titled.run(table(sorted, |csv| csv.skipped_lines = 2)).text(), ROWS);
    let bare = Folder::with_input(CLEAN.split_once('\n').unwrap().1);
    assert_eq!(bare.run(table(standard::sort(), |csv| csv.has_no_header = true)).text(), ROWS);
    assert!(bare.run(all_rows()).warnings().contains("--no-header"));
}

#[test]
fn a_format_or_a_header_is_assumed_only_if_nothing_speaks_against_it() {
    let folder = Folder::with_input("");
    folder.write("in/a.csv", "Ann,2024\nBo,7\n");
    let assumed = |(request, mut options): (Request, Options)| {
        options.is_format_assumed = options.csv.is_none();
        options.is_header_assumed = true;
        (request, options)
    };
    let fields = || (standard::wordcount(Some(1)), Options::default());
    for (work, way_on) in [(all_rows(), "--header"), (fields(), "--format text")] {
        let refusal = folder.refusal(assumed(work.clone()));
        assert!(refusal.contains("a.csv") && refusal.contains(way_on), "{refusal}");
        folder.run(work);
    }
    folder.run(assumed((standard::grep("Bo"), Options::default())));
    let by_name = table(standard::grep(""), |csv| csv.columns = vec!["Ann".into()]);
    assert_eq!(folder.run(assumed(by_name)).text(), "Bo\n");
}

#[test]
fn a_row_of_totals_gets_a_warning() {
    assert!(
        Folder::with_input(format!("{CLEAN}Total,,12\n"))
            .run(all_rows())
            .warnings()
            .contains("a total")
    );
}
