//! `import --from`: tables, and the files of other stores.

use std::io::{self, Read, Write as _};

use dynamo_cli::import_file::Entry;
use dynamo_cli::import_file::formats::Format::{self, Consul, Csv, Dynamodb, Etcd, Json, Mongodb};
use dynamo_cli::import_file::formats::{Dialect, Reader};
use flate2::Compression;
use flate2::write::GzEncoder;
use proptest::prelude::*;

use crate::fake_store::{FakeStore, argument, assert_says, text};
use crate::saved_files::as_saved;

const ITEM: &str = r#"{"id":{"S":"tea"},"n":{"N":"2"}}"#;
const ETCD: &str = r#"{"header":{"cluster_id":14841639068965178418,"revision":3},"kvs":[{"key":"L2E=","version":1,"value":"dGVh"},{"key":"L2I=","version":1}],"count":2}"#;
const CONSUL: &str =
    "[\n\t{\n\t\t\"key\": \"a/b\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"dGVh\"\n\t}\n]\n";

/// Each object as `key=value`, and each message. The key is `id` unless the format names it.
fn read(format: Format, file: impl Read) -> Vec<String> {
    let key = matches!(format, Csv | Json | Dynamodb).then(|| "id".to_owned());
    read_with(&Reader::new(format, key.into_iter().collect()).unwrap(), file)
}

fn read_with(reader: &Reader, file: impl Read) -> Vec<String> {
    let mut entries = Vec::new();
    let read = reader.read(file, |entry| {
        entries.push(match entry {
            Entry::Object(object) => {
                format!("{}={}", text(object.key.as_bytes()), text(&object.values[0].bytes))
            }
            Entry::Bad(message) => message,
            other => panic!("these formats hold only plain objects: {other:?}"),
        });
        Ok(())
    });
    entries.extend(read.unwrap_or_else(|error| vec![format!("{error:#}")]));
    entries
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(bytes).unwrap();
    packed.finish().unwrap()
}

#[track_caller]
fn assert_reads(format: Format, file: &str, expected: &[&str]) {
    for saved in as_saved(file).into_iter().chain([gzip(file.as_bytes())]) {
        assert_eq!(read(format, &saved[..]), expected, "{file}");
    }
}

#[test]
fn a_table_gives_the_same_objects_however_it_is_saved() {
    let rows = [
        r#"007={"id":"007","name":"é, \"a\"\nb"}"#,
        r#"9223372036854775807={"id":"9223372036854775807","name":""}"#,
    ];
    for layout in [
        "id,name\n007,NAME\nLONG,\n",
        "ID;Name\n007;NAME\nLONG;",
        "name\tId \nNAME\t007\n\tLONG\n",
        "\"id\"|\"name\"\n\"007\"|NAME\n\"LONG\"|\"\"",
        "id, name\n 007 , NAME \n\n  \nLONG, ",
        "id,name,\n=\"007\",NAME,\n,,\nLONG,,\n,,\n",
        "id,name\n007,NAME\n\u{feff}\"id\",name\nLONG,\n",
    ] {
        let file =
            layout.replace("NAME", "\"é, \"\"a\"\"\nb\"").replace("LONG", "9223372036854775807");
        assert_reads(Csv, &file, &rows);
    }
    for title in ["sep=;", "Stock, by id;", "ID", "\"Best\" of a, b, c", "# by;id"] {
        let skipped = "skipped 1 rows above the header in line 3";
        let file = format!("{title}\n\nid;a;b\n1;2,5;x\n");
        assert_reads(Csv, &file, &[r#"1={"a":"2,5","b":"x","id":"1"}"#, skipped]);
    }
    assert_reads(Csv, ",id\n0,a\n", &[r#"a={"column_1":"0","id":"a"}"#]);
    assert_reads(Csv, "id\nsum\n\"Total\"", &[r#"sum={"id":"sum"}"#, r#"Total={"id":"Total"}"#]);
}

#[test]
fn a_table_of_another_dialect_is_refused_without_its_option_and_read_with_it() {
    let usual = Dialect::default();
    let no_header = Dialect { has_header: Some(false), ..usual };
    let no_quotes = Dialect { has_quotes: Some(false), ..usual };
    let escapes = Dialect { has_escapes: true, ..usual };
    let towns = [r#"1={"column_1":"1","column_2":"Å"}"#, r#"2={"column_1":"2","column_2":"B"}"#];
    let swallowing = "id\ta\tb\n1\t\"x\t7\n2\ty\"\t8\n";
    let cases: [(&str, &str, &str, Dialect, &[&str]); 10] = [
        ("1,Å\n2,B\n", "1", "--no-header", no_header, &towns),
        ("\"1\";\"Å\"\n\n\"2\";\"B\"", "1", "--no-header", no_header, &towns),
        ("1\tÅ\n2\tB\n", "column_1", "--no-header", no_header, &towns),
        (
            "0,1\na,b\n",
            "0",
            "--header",
            Dialect { has_header: Some(true), ..usual },
            &[r#"a={"0":"a","1":"b"}"#],
        ),
        (
            swallowing,
            "id",
            "--no-quotes",
            no_quotes,
            &[r#"1={"a":"\"x","b":"7","id":"1"}"#, r#"2={"a":"y\"","b":"8","id":"2"}"#],
        ),
        (
            swallowing,
            "id",
            "--quotes",
            Dialect { has_quotes: Some(true), ..usual },
            &[r#"1={"a":"x\t7\n2\ty","b":"8","id":"1"}"#],
        ),
        (
            "id\ta\tb\n1\t\\N\t\\\\N\\t\\\\\n",
            "id",
            "--backslash-escapes",
            escapes,
            &[r#"1={"a":null,"b":"\\N\t\\","id":"1"}"#],
        ),
        (
            "id,a\n1,x\\,y\\\n\n",
            "id",
            "--backslash-escapes",
            escapes,
            &[r#"1={"a":"x,y\n","id":"1"}"#],
        ),
        (
            "id,a\n1,\"\\\"é\\\"\"\n",
            "id",
            "--backslash-escapes",
            escapes,
            &[r#"1={"a":"\"é\"","id":"1"}"#],
        ),
        (
            "id,a;id\n1,2;3\n",
            "id",
            "--separator",
            Dialect { separator: Some(b';'), ..usual },
            &[r#"3={"id":"3","id,a":"1,2"}"#],
        ),
    ];
    for (file, key, option, dialect, expected) in cases {
        let reader = || Reader::new(Csv, vec![key.to_owned()]).unwrap();
        for saved in as_saved(file) {
            let refused = read_with(&reader(), &saved[..]);
            assert!(refused[0].contains(option), "{file}: {refused:?}");
            assert_eq!(read_with(&reader().with_dialect(dialect), &saved[..]), expected, "{file}");
        }
    }
    let numbered = Reader::new(Csv, vec!["1".to_owned()]).unwrap().with_dialect(no_header);
    for (file, message) in
        [("id\n1\n2\n", "looks like a header"), ("1,5;2\n3,5;4\n", "--separator")]
    {
        assert!(read_with(&numbered, file.as_bytes()).pop().unwrap().contains(message), "{file}");
    }
}

#[test]
fn the_unnamed_row_names_of_pandas_and_r_can_be_the_key() {
    let keyed_by =
        |key: &str, file: &[u8]| read_with(&Reader::new(Csv, vec![key.to_owned()]).unwrap(), file);
    let rows = [r#"0={"a":"x","column_1":"0"}"#, r#"1={"a":"y","column_1":"1"}"#];
    for file in [
        ",a\n0,x\n1,y\n",
        "\ta\n0\tx\n1\ty\n",
        "\"\";\"a\"\n\"0\";\"x\"\n\"1\";\"y\"\n",
        ",a\n0,x\n,a\n1,y\n",
    ] {
        for saved in as_saved(file) {
            assert_eq!(keyed_by("column_1", &saved), rows, "{file}");
        }
        for key in ["", "1", "Unnamed: 0"] {
            let said = keyed_by(key, file.as_bytes()).remove(0);
            assert!(said.ends_with("--key column_1") && !said.contains("-header"), "{said}");
        }
    }
    for (key, file, message) in [
        ("column_1", "id,a\n1,x\n,y\n2,z\n", "found no header"),
        ("column_1", ",a\n,x\n", "line 2: the key `column_1` is empty"),
        ("1", "a,b\n1,x,y\n", "begin it with a separator"),
    ] {
        let said = keyed_by(key, file.as_bytes()).remove(0);
        assert!(said.contains(message), "{said}");
    }
}

#[test]
fn a_title_or_a_short_row_hides_no_separator_and_no_stray_quote() {
    let no_header = Dialect { has_header: Some(false), ..Dialect::default() };
    let numbered = Reader::new(Csv, vec!["1".to_owned()]).unwrap().with_dialect(no_header);
    for file in ["Customers\n1;a\n2;b\n", "1;Ada;1,5\n2;Bob;2,5\n3;2,5\n"] {
        let last = read_with(&numbered, file.as_bytes()).pop().unwrap();
        assert!(last.contains("--separator"), "{last}");
    }
    assert_eq!(
        read_with(&numbered, &b"sep=;\n1;a\n"[..]),
        [r#"1={"column_1":"1","column_2":"a"}"#]
    );
    let swallowed = read(Csv, &b"id\ta\tb\n1\t\"x\tp\n2\tshort\n3\ty\"\tq\n"[..]);
    assert!(swallowed[0].contains("--no-quotes"), "{swallowed:?}");
    let address = read(Csv, &b"id,a\n1,\"Main St\nBonn, DE\"\n"[..]);
    assert_eq!(address[0], r#"1={"a":"Main St\nBonn, DE","id":"1"}"#);
    assert!(address[1].contains("--no-quotes"), "{address:?}");
}

#[test]
fn the_dump_of_a_database_keeps_its_quotes_and_spaces() {
    let dump = Dialect { has_header: Some(false), has_escapes: true, ..Dialect::default() };
    let reader = Reader::new(Csv, vec!["1".to_owned()]).unwrap().with_dialect(dump);
    assert_eq!(
        read_with(&reader, &b" a \t\"Hi\"\t=\"7\"\n"[..]),
        [r#" a ={"column_1":" a ","column_2":"\"Hi\"","column_3":"=\"7\""}"#]
    );
}

#[test]
fn documents_keep_every_digit() {
    let expected =
        [r#"9223372036854775807={"a":[1.50,1e400,{"x":"é","y":null}],"id":9223372036854775807}"#];
    let document =
        "{\"id\": 9223372036854775807,\n \"a\": [1.50, 1e400, {\"y\":null,\"x\":\"\\u00e9\"}]}";
    assert_reads(Json, document, &expected);
    assert_reads(Json, &format!("[{document}]"), &expected);
    assert_reads(Json, r#"{"ID":"007"}"#, &[r#"007={"ID":"007"}"#]);
}

#[test]
fn both_modes_of_mongoexport_give_the_same_plain_json() {
    for (relaxed, canonical, plain) in [
        ("9223372036854775807", r#"{"$numberLong":"9223372036854775807"}"#, "9223372036854775807"),
        ("[2,1.0]", r#"[{"$numberInt":"2"},{"$numberDouble":"1.0"}]"#, "[2,1.0]"),
        (
            r#"{"$date":"2001-09-09T03:46:40.5+02:00"}"#,
            r#"{"$date":{"$numberLong":"1000000000500"}}"#,
            r#""2001-09-09T01:46:40.500Z""#,
        ),
        ("", r#"{"$date":"2001-09-09T03:46:40.500+0200"}"#, r#""2001-09-09T01:46:40.500Z""#),
        ("", r#"{"$date":{"$numberLong":"-1"}}"#, r#""1969-12-31T23:59:59.999Z""#),
        ("", r#"{"$date":{"$numberLong":"999999999999999"}}"#, r#"{"$date":999999999999999}"#),
        (
            "",
            r#"[{"$numberDecimal":"0.10"},{"$numberDouble":"-Infinity"}]"#,
            r#"[0.10,"-Infinity"]"#,
        ),
        (
            "",
            r#"{"$binary":{"base64":"AAECAwQFBgcICQoLDA0ODw==","subType":"04"}}"#,
            r#""00010203-0405-0607-0809-0a0b0c0d0e0f""#,
        ),
        ("", r#"{"$binary":{"base64":"/w==","subType":"00"}}"#, r#""/w==""#),
        ("", r#"{"$timestamp":{"t":1,"i":2}}"#, r#"{"$timestamp":{"i":2,"t":1}}"#),
    ] {
        let id = "00000000000000000000abcd";
        for value in [relaxed, canonical].into_iter().filter(|value| !value.is_empty()) {
            let file = format!(r#"{{"_id":{{"$oid":"{id}"}},"v":{value}}}"#);
            assert_reads(Mongodb, &file, &[&format!(r#"{id}={{"_id":"{id}","v":{plain}}}"#)]);
        }
    }
    for (id, key) in [("7.0", "7"), ("1.5E+06", "1500000"), ("7.5", "7.5"), ("1E+300", "1E+300")] {
        let file = format!(r#"{{"_id":{{"$numberDouble":"{id}"}}}}"#);
        assert_reads(Mongodb, &file, &[&format!(r#"{key}={{"_id":{id}}}"#)]);
    }
    assert_reads(Mongodb, r#"[{"_id":{"a":{"$numberInt":"1"}}}]"#, &[r#"{"a":1}={"_id":{"a":1}}"#]);
}

#[test]
fn exports_and_scans_of_dynamodb_lose_their_type_wrappers() {
    let item = r#"{"id":{"N":"12345678901234567890123"},"m":{"M":{"S":{"L":[{"NULL":true},{"BOOL":false},{"B":"/w=="}]}}},"n":{"NS":["1","2.50"]},"s":{"SS":["]}"]}}"#;
    let plain = r#"12345678901234567890123={"id":12345678901234567890123,"m":{"S":[null,false,"/w=="]},"n":[1,2.50],"s":["]}"]}"#;
    for file in [
        format!("{{\"Item\":{item}}}\n{{\"Item\":{ITEM}}}\n"),
        format!(
            "{{\n \"Items\": [\n {item},\n {ITEM}\n ],\n \"Count\": 2,\n \"ConsumedCapacity\": null\n}}\n"
        ),
        format!(r#"{{"Items":[{item}],"LastEvaluatedKey":null}}{{"Count":1,"Items":[{ITEM}]}}"#),
    ] {
        assert_reads(Dynamodb, &file, &[plain, r#"tea={"id":"tea","n":2}"#]);
    }
}

#[test]
fn the_base64_of_etcd_and_consul_is_decoded() {
    assert_reads(Etcd, ETCD, &["/a=tea", "/b="]);
    assert_reads(Etcd, r#"{"header":{"revision":1}}"#, &[]);
    assert_reads(Consul, CONSUL, &["a/b=tea"]);
    let store = FakeStore::start(1);
    let file = br#"{"kvs":[{"key":"/w==","value":"AP8="}]}"#;
    assert_says(
        &store.dynamo_with_input(&["import", "b", "-", "--from", "etcd"], file),
        0,
        "1 object",
    );
    let exported =
        r#"{"key_base64":"/w==","value_base64":"AP8=","content_type":"application/octet-stream"}"#;
    assert_eq!(text(&store.must(&["export", "b"]).stdout).trim(), exported);
}

#[test]
fn what_is_wrong_or_lost_is_named() {
    let nested = format!(r#"{{"id":1,"a":{}{}}}"#, "[".repeat(200), "]".repeat(200));
    for (format, file, message) in [
        (Csv, &b"id,a\n1,\"x\ny\"\n2,x,y\n"[..], "line 4: 3 cells, but the header in line 1 has 2"),
        (Csv, b"id,a\n1\n", "line 2: 1 cells"),
        (Csv, b"id,a\n1,\"x\n2,y\n", "line 2: a quote does not close"),
        (Csv, b"id,a\n1,\"x\n2,\"y\"\n", "line 2: a quote does not close"),
        (Csv, b"id,a\n,x\n", "line 2: the key `id` is empty"),
        (Csv, b"id,a\n1,caf\xe9\n", "line 2: not UTF-8"),
        (Csv, b"id,caf\xe9\n1,x\n", "line 1: not UTF-8"),
        (Csv, b"id;a\n1,23457E+18;x\n", "line 2: a spreadsheet seems to have rounded"),
        (Csv, b"id,a\n1,2\nTotal,2\n", "line 3: the last row looks like a total"),
        (Csv, b"id,a,A\n", "line 1: two columns are named `a`"),
        (Csv, b"id,a;id\n", "line 1: the separator may be ',' or ';'"),
        (Csv, b"Stock\nsku;a\n1;2\n", "line 2 has the columns `sku`, `a`"),
        (Json, b"{\"id\":1}\n{\"sku\":2}", "line 2: no field `id` for --key; the fields are `sku`"),
        (Json, br#"{"id":null}"#, "line 1: the key `id` is neither"),
        (Json, br#"{"id":1,"id":2}"#, "line 1: the field `id` occurs twice"),
        (Json, nested.as_bytes(), "line 1: nested more than 128"),
        (Mongodb, br#"{"_id":{"$numberLong":"1,2"}}"#, "`1,2` is not a number"),
        (Dynamodb, br#"{"Item":{"id":"a"}}"#, "line 1: an attribute needs exactly one type"),
        (Dynamodb, br#"{"Keys":{},"NewImage":{}}"#, "line 1: an incremental export"),
        (Dynamodb, br#"{"itemCount":3}"#, "line 1: neither `Item` nor `Items`"),
        (Dynamodb, br#"{"Items":[],"NextToken":"x"}"#, "the file lacks items"),
        (
            Dynamodb,
            br#"{"Items":[],"LastEvaluatedKey":{}} {"Items":[]}"#,
            "in line 1 is unfinished",
        ),
        (Json, br#"{"id":1,"a\nb":1,"a\nb":1}"#, r"the field `a\nb` occurs twice"),
        (Csv, b"id\ta\n1\t\"x\"\n2\t5\"\n", "line 3 keeps a quote"),
        (Csv, b"id\ta\n1\tx\\ny\n", "line 2 keeps a backslash"),
        (Etcd, br#"{"kvs":[{"key":"YQ=="}]}"#, "--keys-only"),
        (Etcd, br#"{"kvs":[{"key":"YQ=="},{"key":"Yg=="}]}"#, "export without that option"),
        (Etcd, b"{\"kvs\":[\n{\"key\":\"%\"}]}", "line 2: `key` is not standard base64"),
        (Etcd, br#"{"kvs":[{"key":"YQ==","lease":7}]}"#, "the leases of 1 key are"),
        (Etcd, br#"{"kvs":[],"more":true}"#, "etcd has more keys"),
        (Etcd, CONSUL.as_bytes(), "line 2: no list `kvs`"),
        (Consul, br#"{"key":"a","value":"milk"}"#, "line 1: needs `key`, `flags` and `value`"),
        (Consul, br#"[{"key":"a","flags":4,"value":""}]"#, "the flags of 1 key are"),
    ] {
        let found = read(format, file);
        assert!(found.last().is_some_and(|last| last.contains(message)), "{message}: {found:?}");
    }
}

#[test]
fn a_file_that_is_cut_off_anywhere_is_not_taken_for_whole() {
    for (format, file) in
        [(Etcd, ETCD.into()), (Consul, CONSUL.trim().into()), (Etcd, gzip(ETCD.as_bytes()))]
    {
        for length in 1..file.len() {
            let found = read(format, &file[..length]);
            let is_error = |entry: &String| entry.starts_with("line ") || entry.contains("gzip");
            assert!(found.iter().any(is_error), "{length}: {found:?}");
        }
    }
}

#[test]
fn an_endless_list_is_streamed_and_an_endless_cell_is_refused() {
    let file = br#"{"kvs":[{"key":"YQ=="},"#.chain(io::repeat(b' '));
    let first = Reader::new(Etcd, Vec::new()).unwrap().read(file, |_| anyhow::bail!("enough"));
    assert_eq!(first.unwrap_err().to_string(), "enough");
    let found = read(Csv, b"id\n\"".chain(io::repeat(b'x')));
    assert!(found[0].starts_with("line 2: the row exceeds 16 MiB"), "{found:?}");
}

#[test]
fn a_large_document_is_refused_before_its_end_is_converted() {
    // Converting the last element would give another error.
    let long = format!(r#""{}","#, "x".repeat(1 << 20)).repeat(17);
    let file = format!(r#"{{"id":1,"a":[{long}{{"b":1,"b":1}}]}}"#);
    assert_eq!(read(Json, file.as_bytes()), ["line 1: the value exceeds 16 MiB"]);
}

#[test]
fn a_file_without_from_gets_the_option_that_reads_it() {
    let store = FakeStore::start(1);
    let export = format!(r#"{{"Item":{ITEM}}}"#);
    for (file, format, key) in [
        (b"Stock\nid;a\n1;2\n".to_vec(), "csv", Some("id")),
        (br#"[{"id":1}]"#.to_vec(), "json", Some("id")),
        (br#"{"_id":1}"#.to_vec(), "mongodb", None),
        (gzip(export.as_bytes()), "dynamodb", Some("id")),
        (format!(r#"{{ "Items": [{ITEM}] }}"#).into(), "dynamodb", Some("id")),
        (ETCD.into(), "etcd", None),
        (CONSUL.into(), "consul", None),
    ] {
        let mut command = vec!["import", format, "-"];
        assert_says(&store.dynamo_with_input(&command, &file), 1, &format!("add --from {format}"));
        command.extend(["--from", format]);
        if let Some(key) = key {
            assert_says(&store.dynamo_with_input(&command, &file), 1, "name the key with --key");
            command.extend(["--key", key]);
        }
        assert_says(&store.dynamo_with_input(&command, &file), 0, "0 lines failed");
    }
}

#[test]
fn a_couchdb_dump_gets_advice_that_fits_its_layout() {
    let store = FakeStore::start(1);
    let document = r#"{"_id":"tea","_rev":"1-a"}"#;
    let row = format!(r#"{{"id":"tea","key":"tea","value":{{"rev":"1-a"}},"doc":{document}}}"#);
    let batches = format!("[{document}]\n[{document}]\n");
    for (file, advice) in [
        (format!(r#"{{"total_rows":1,"offset":0,"rows":[{row}]}}"#), ".rows[].doc"),
        (format!("{{\"total_rows\":2,\"rows\":[\r\n{row},\r\n{row}\r\n]}}\n"), ".rows[].doc"),
        (format!(r#"{{"new_edits":false,"docs":[{document}]}}"#), ".docs[]"),
        (batches.clone(), "add --from json --key _id"),
    ] {
        assert_says(&store.dynamo_with_input(&["import", "b", "-"], file.as_bytes()), 1, advice);
    }
    let advised = ["import", "b", "-", "--from", "json", "--key", "_id"];
    assert_says(&store.dynamo_with_input(&advised, batches.as_bytes()), 0, "1 object written");
}

#[test]
fn a_problem_late_in_the_file_changes_nothing() {
    let store = FakeStore::start(1);
    let path = store.path("orders.csv");
    let rows: String = (0..500).map(|number| format!("c{number},1\n")).collect();
    std::fs::write(&path, format!("customer,number\n{rows}c7,2\n")).unwrap();
    let mut command = vec!["import", "b", argument(&path), "--from", "csv", "--key", "customer"];
    assert_says(&store.dynamo(&command), 1, "line 502: the key `c7` has another value in line 9");
    assert_eq!(store.puts(), 0);

    command.extend(["--key", "number"]);
    assert_says(&store.dynamo(&command), 0, "501 objects written");
    assert_eq!(
        text(&store.must(&["get", "b", "c7:2"]).stdout),
        r#"{"customer":"c7","number":"2"}"#
    );
    command[0] = "verify";
    assert!(text(&store.must(&command).stdout).contains("501 objects compared"));
}

#[test]
fn gzip_files_that_were_joined_are_all_read() {
    let files = [gzip(br#"{"id":1}"#), gzip(b""), gzip(br#"{"id":2}"#)].concat();
    assert_eq!(read(Json, &files[..]), [r#"1={"id":1}"#, r#"2={"id":2}"#]);
}

proptest! {
    #[test]
    fn quoted_cells_read_back_exactly(
        cells in prop::collection::vec("[a0é,;|\t\n\" #]{0,8}", 1..6),
        separator in "[,;|\t]",
    ) {
        let (mut file, mut expected) = (format!("id{separator}v"), Vec::new());
        for (id, cell) in cells.iter().enumerate() {
            file += &format!("\n{id}{separator}\"{}\"", cell.replace('"', "\"\""));
            expected.push(format!("{id}={}", serde_json::json!({"id": id.to_string(), "v": cell})));
        }
        let quotes = Dialect { has_quotes: Some(true), ..Dialect::default() };
        let reader = Reader::new(Csv, vec!["id".to_owned()]).unwrap().with_dialect(quotes);
        prop_assert_eq!(&read_with(&reader, file.as_bytes()), &expected);
        // Without the option, a line break in a cell may be taken for a stray quote, but never silently.
        let guessed = read(Csv, file.as_bytes());
        let is_doubted = "|\t".contains(&separator) && guessed.iter().any(|it| it.contains("--no-quotes"));
        prop_assert!(guessed.starts_with(&expected) || is_doubted, "{:?}", guessed);
    }
}
