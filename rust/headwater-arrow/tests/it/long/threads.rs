//! The fast path, the threads, the rows that inference keeps and its cache change no result.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use headwater_arrow::{
    BadRows, BatchLimits, CachePolicy, Envelope, InferenceCache, InferenceScan, Inferred, Pool, ReadCache,
    Scan, ScanPlan, TableOptions,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::counted::Counted;
use crate::engines::{Engine, check_engines, options, topic};

const ALL: usize = usize::MAX;

/// Values that belong into one column. The first ones are the most common. `@` becomes the index of the record.
const KINDS: [&[&str]; 15] = [
    &[
        "1",
        "-20",
        "300",
        "0",
        "-0",
        "2147483648",
        "9007199254740993",
        "9223372036854775808",
        "1.0",
        "1e2",
        "01",
    ],
    &[
        "0.5",
        "12.25",
        "3",
        "0.30000000000000004",
        "0.1234567890123456789",
        "-0.0",
        "1E-7",
        "1e400",
        "NaN",
        "1.",
    ],
    &[
        r#""x""#,
        r#""""#,
        r#""a longer text, with a comma""#,
        r#""é\n\u00e9""#,
        r#""\ud83d""#,
        r#""\q""#,
        "\"\t\"",
    ],
    &[
        r#""2024-05-01T09:00:00Z""#,
        r#""2024-05-01 09:00:00.25+02:00""#,
        r#""2024-05-01T09:00:00.123456789Z""#,
        r#""2024-05-01T09:00""#,
        r#""2024-02-30T09:00:00Z""#,
    ],
    &[r#""2024-05-01""#, r#""0001-01-01""#, r#""2024-05-01 00:00""#, r#""2024-13-01""#],
    &["true", "false", "tru", "falsey"],
    &["[1,2]", "[]", "[ 1 , null ]", "[0.5]", r#"[{"x":1}]"#, "[1,]", "[[1]]"],
    &[
        r#"{"x":1,"y":"a"}"#,
        "{}",
        r#"{ "y" : "b" , "x" : 2 }"#,
        r#"{"x":0.5}"#,
        r#"{"z":[1]}"#,
        r#"{"x":1,"x":2}"#,
    ],
    &["123456789012345678.25", "-@", "0.5", "0.125", "1234567890123456789.5", "1e2", "00.5", "-0.00"],
    &[r#"{"p":[@, "\u00e9\n"]}"#, "@", r#"[ "é" , NaN,null]"#, "[1 2]", r#""\/""#, "nulll", "1e400"],
    &[r#"{"k@":@}"#, "{}", r#"{ "\u006b@" : null }"#, r#"{"k":1,"\u006b":2}"#, r#"{"é@":"x"}"#, r#"{"k" 1}"#],
    &[r#"{"k@":{"x":[@]}}"#, r#"{"k1":{"y":null}}"#, r#"{"k@":{"x":[]}}"#, r#"{"k@":{"y":"a","x":[0.5]}}"#],
    &["18446744073709551615", "@", "-0", "184467440737095516150", "1.0", "1.5"],
    &[r#""n/a""#, "-1.50", "true", "1.5e-7", r#""\u00e9""#, "1e400", "truex", "[]"],
    &["[]", "[{}]", r#"[{"x":null}]"#, r#"[{"x":@},null]"#, r#"[{"y@":[{"z":1}]}]"#],
];
const TYPES: [&str; 15] = [
    "long",
    "double",
    "string",
    "timestamp",
    "date",
    "boolean",
    "array<int>",
    "struct<x: long, y: string>",
    "decimal(20, 2)",
    "variant",
    "map<string, long>",
    "map<string, struct<x: array<double>>>",
    "decimal(20, 0)",
    "string",
    "array<struct<x: long>>",
];
const KEYS: [&str; 6] = ["a", "b", "c", r"\u0061", "d", "a key that is longer than sixteen bytes"];

/// Four numbers that select the key of a member, the kind of its value, the value, and which part to omit.
type Member = (usize, usize, usize, usize);

/// Returns a schema, and objects that mostly have the same keys and kinds of values.
fn tables() -> impl Strategy<Value = (String, Vec<Vec<u8>>)> {
    // The smaller a choice, the more usual it is.
    let choice = || prop_oneof![40 => Just(0usize), 10 => 0usize..3, 2 => 0usize..100];
    let rarely = || prop_oneof![60 => Just(0usize), 1 => 0usize..100];
    let records = vec((vec((rarely(), rarely(), choice(), rarely()), 3), rarely(), choice()), 1..40);
    (vec(0..KINDS.len(), 3), vec(rarely(), 3), 0..4, records).prop_map(|(kinds, retyped, form, records)| {
        let column = |at: usize| format!("{} {}", KEYS[at], TYPES[(kinds[at] + retyped[at]) % TYPES.len()]);
        let schema = match form {
            0 => [0, 1, 2].map(column).join(", "),
            1 => format!("{}, ...", column(0)),
            _ => String::new(),
        };
        let record = |(index, (members, ending, turn)): (usize, &(Vec<Member>, usize, usize))| {
            let members = members.iter().enumerate().cycle().skip(*turn).take(members.len());
            let members = members.filter(|(_, member)| member.3 % 4 != 1);
            let members = members.map(|(at, (key, kind, value, gap))| {
                let values = KINDS[(kinds[at] + kind) % KINDS.len()];
                let value = if gap % 4 == 2 { "null" } else { values[value % values.len()] };
                format!(
                    r#""{}":{}{value}"#,
                    KEYS[(at + key) % KEYS.len()],
                    [" ", ""][usize::from(gap % 4 != 3)]
                )
            });
            format!("{{{}{}", Vec::from_iter(members).join(","), ["}", " }\n", "", ",}", "}x"][ending % 5])
                .replace('@', &index.to_string())
                .into_bytes()
        };
        (schema, records.iter().enumerate().map(record).collect())
    })
}

proptest! {
    #[test]
    fn all_engines_give_the_same_rows_schema_warnings_and_error(
        (schema, values) in tables(),
        columns in select(vec![&["__fields", "__offset"][..], &["a"], &["b", "__partition"]]),
        bad_rows in select(vec![None, Some(BadRows::Fail), Some(BadRows::Column)]),
    ) {
        let engines = [(1, 0), (1, ALL), (2, 0), (2, 5000), (16, ALL)];
        let engines = engines.map(|(threads, kept_bytes)| Engine { threads, kept_bytes, cache: None });
        check_engines(&options(&schema, columns, bad_rows).unwrap(), &values, &engines);
    }

    #[test]
    fn a_screen_that_learns_hides_nothing_from_inference((schema, values) in tables(), cut in 1usize..20) {
        // With a cache, each of these partitions is one piece. Inference itself reads all of the first one.
        let cache = InferenceCache::default();
        let (first, rest) = values.split_at(cut.min(values.len()));
        let table = options(&schema, &["__fields"], Some(BadRows::Column)).unwrap();
        let read = |kept_bytes, partitions| {
            let mut outcome = Engine { threads: 1, kept_bytes, cache: Some(&cache) }.read(&table, topic(partitions));
            // Their order depends on the batches.
            outcome.warnings.sort();
            outcome
        };
        let whole = [&values[..]];
        let split = [first, rest];
        prop_assert_eq!(read(ALL, &split), read(0, &whole));
    }
}

/// Checks the result of an engine, and returns how many times it has read the topic.
fn passes(engine: Engine<'_>, column: &str, partitions: &[&[Vec<u8>]]) -> f64 {
    let table = options("", &[column], None).unwrap();
    let [(expected, twice), (found, records)] = [Engine::default(), engine].map(|engine| {
        let records = Arc::new(AtomicUsize::new(0));
        (
            engine.read(&table, Box::new(Counted(topic(partitions), records.clone()))),
            records.load(Ordering::Relaxed),
        )
    });
    assert_eq!((&found, &found.error), (&expected, &None));
    2.0 * records as f64 / twice as f64
}

fn lines(count: usize, line: impl Fn(usize) -> String) -> Vec<Vec<u8>> {
    (0..count).map(|at| line(at).into_bytes()).collect()
}

/// Returns how many of 300 rows a scan has to decode again, if the one in the middle is `odd`.
fn decoded_again(odd: &str, column: &str) -> usize {
    let usual = r#"{"a":1,"b":{"x":1},"c":[{"x":1}],"d":[],"e":{}}"#;
    count_decoded_again(&lines(300, |at| if at == 150 { odd } else { usual }.into()), column)
}

fn count_decoded_again(values: &[Vec<u8>], column: &str) -> usize {
    count_decoded_again_for(&options("", &["__offset", column], None).unwrap(), values)
}

/// The first column of `table` must be `__offset`.
fn count_decoded_again_for(table: &TableOptions, values: &[Vec<u8>]) -> usize {
    let plan = ScanPlan { piece_bytes: 1, ..ScanPlan::default() };
    let mut inferred = Inferred::default();
    let mut read_cache = ReadCache::default();
    let cache_policy = CachePolicy { rows: true, columns: None, bytes_max: ALL };
    InferenceScan { cache_policy, ..InferenceScan::new(table, &plan) }
        .run(&mut inferred, &mut *topic(&[values]), &mut read_cache)
        .unwrap();
    let plan = ScanPlan { projection: table.inferred(&inferred, table.coverage()).unwrap(), ..plan };
    let [one, other] = [(); 2].map(|()| {
        Vec::from_iter(Scan::after(plan.clone(), topic(&[values]), &read_cache).unwrap().flatten())
    });
    // Two scans share the columns that inference has kept.
    let new = one
        .iter()
        .zip(&other)
        .filter(|(one, other)| !one.column(0).to_data().ptr_eq(&other.column(0).to_data()));
    new.map(|(batch, _)| batch.num_rows()).sum()
}

#[test]
fn only_rows_whose_types_have_widened_are_decoded_again() {
    // A piece has three rows. Those in which inference meets a selected field or type are always decoded again.
    assert_eq!(decoded_again(r#"{"a":2}"#, "__fields"), 3);
    assert_eq!(decoded_again(r#"{"new":true,"b":{"y":"new"}}"#, "__fields"), 6);
    assert_eq!(decoded_again(r#"{"a":0.5}"#, "b"), 3);
    assert_eq!(decoded_again(r#"{"a":0.5}"#, "a"), 153);
    assert_eq!(decoded_again(r#"{"c":[{"y":1}],"d":["x"],"e":{"x":1}}"#, "__fields"), 6);
    assert_eq!([r#"{"a":1,"b":{"#, "text"].map(|malformed| decoded_again(malformed, "__fields")), [3, 3]);
}

#[test]
fn kept_rows_have_their_malformed_values() {
    let values = lines(9, |at| [r#"{"a":1}"#, r#"{"a":1"#][usize::from(at == 7)].into());
    let table = options("", &["__fields"], None).unwrap();
    let plan = ScanPlan { piece_bytes: 1, ..ScanPlan::default() };
    let mut inferred = Inferred::default();
    let mut read_cache = ReadCache::default();
    let cache_policy = CachePolicy { rows: true, columns: None, bytes_max: ALL };
    let inference = InferenceScan { cache_policy, ..InferenceScan::new(&table, &plan) };
    inference.run(&mut inferred, &mut *topic(&[&values]), &mut read_cache).unwrap();
    let plan = ScanPlan { projection: table.inferred(&inferred, table.coverage()).unwrap(), ..plan };
    let [found, expected] = [read_cache, ReadCache::default()]
        .map(|read_cache| Scan::after(plan.clone(), topic(&[&values]), &read_cache).unwrap().last());
    let found = found.unwrap().unwrap();
    let expected = expected.unwrap().unwrap();
    assert_eq!((&found, found["__value_raw"].null_count()), (&expected, 2));
}

#[test]
fn objects_whose_keys_are_data_are_decoded_once() {
    // The eleventh key shows that they are maps.
    let values = lines(300, |at| format!(r#"{{"labels":{{"k{at}":"x"}}}}"#));
    assert_eq!(count_decoded_again(&values, "labels"), 12);
}

#[test]
fn change_events_are_decoded_once_with_their_actions() {
    let event = |at: usize| {
        let operation = ["c", "d", "u", "d", "t"][at % 5];
        format!(r#"{{"before":{{"a":1}},"after":{{"a":2}},"source":{{"ts_ms":5}},"op":"{operation}"}}"#)
    };
    let values = lines(60, event);
    for envelope in [None, Some(Envelope::Debezium), Some(Envelope::Changes)] {
        let mut table = options("", &["__offset", "__fields", "__action"], None).unwrap();
        table.decoding.envelope = envelope;
        check_engines(&table, &values, &[Engine { kept_bytes: ALL, ..Engine::default() }]);
        assert_eq!(count_decoded_again_for(&table, &values), 3, "{envelope:?}");
    }
}

#[test]
fn pieces_shrink_if_their_rows_would_not_fit_into_memory() {
    let schema = Vec::from_iter((0..100).map(|at| format!("f{at} long"))).join(", ");
    let projection = options(&schema, &["__fields"], None).unwrap().known().unwrap().unwrap();
    // A piece of 64 KiB has 2,000 rows of 800 bytes, and a thread may keep 1 MiB.
    let limits = BatchLimits { decompressed: 8 << 20, ..BatchLimits::default() };
    let plan =
        ScanPlan { projection, limits, piece_bytes: 64 << 10, pool: Pool::new(2), ..ScanPlan::default() };
    let scan = Scan::new(plan, topic(&[&lines(24_000, |_| "{}".into())])).unwrap();
    let rows = Vec::from_iter(scan.map(|batch| batch.unwrap().num_rows()));
    assert_eq!(rows.iter().sum::<usize>(), 24_000);
    assert!(rows[0] > 2000 && rows[rows.len() - 2] < 1000, "{rows:?}");
}

#[test]
fn pieces_grow_with_the_columns() {
    let rows_of_pieces = |columns: usize| {
        let schema = Vec::from_iter((0..columns).map(|at| format!("f{at} boolean"))).join(", ");
        let projection = options(&schema, &["__fields"], None).unwrap().known().unwrap().unwrap();
        let plan = ScanPlan { projection, piece_bytes: 64 << 10, ..ScanPlan::default() };
        let values = lines(1000, |_| format!(r#"{{"text":"{}"}}"#, "x".repeat(1000)));
        let mut batches = Scan::new(plan, topic(&[&values])).unwrap().map(|batch| batch.unwrap().num_rows());
        [(); 2].map(|()| batches.next().unwrap())
    };
    assert_eq!([1, 100].map(rows_of_pieces), [[63, 63], [63, 252]]);
}

#[test]
fn few_rows_of_a_wide_table_are_joined_up_to_the_size_of_a_batch() {
    let members =
        |at: usize| Vec::from_iter((0..70).map(|column| format!(r#""f{column}":[{at}.5]"#))).join(",");
    let values = lines(60, |at| if at == 31 { "{".into() } else { format!("{{{}}}", members(at)) });
    let table = options("", &["__fields", "__offset", "__key"], None).unwrap();
    check_engines(&table, &values, &[Engine { threads: 2, kept_bytes: ALL, cache: None }]);
    let limits = BatchLimits { rows: 20, ..BatchLimits::default() };
    let plan = ScanPlan { piece_bytes: 1, limits, ..ScanPlan::default() };
    let mut inferred = Inferred::default();
    let mut read_cache = ReadCache::default();
    let cache_policy = CachePolicy { rows: true, columns: None, bytes_max: ALL };
    let inference = InferenceScan { cache_policy, ..InferenceScan::new(&table, &plan) };
    inference.run(&mut inferred, &mut *topic(&[&values]), &mut read_cache).unwrap();
    let plan = ScanPlan { projection: table.inferred(&inferred, table.coverage()).unwrap(), ..plan };
    let scan = Scan::after(plan, topic(&[&values]), &read_cache).unwrap();
    assert_eq!(Vec::from_iter(scan.map(|batch| batch.unwrap().num_rows())), [3, 18, 9, 3, 18, 9]);
}

#[test]
fn a_second_inference_reads_only_new_records() {
    let cache = InferenceCache::default();
    let engine = Engine { threads: 2, kept_bytes: 0, cache: Some(&cache) };
    let line = |at: usize| format!(r#"{{"f{}":{at},"text":"{}"}}"#, at / 300, "x".repeat(1000));
    let long = lines(1500, line);
    let short = lines(30, |_| r#"{"text":1,"other":{"#.into());
    assert!(passes(engine, "__fields", &[&long[..1200], &short[..15]]) >= 2.0);
    // The new field of the first partition comes before those of the second.
    assert!(passes(engine, "__fields", &[&long, &short]) < 1.25);
    assert!(passes(engine, "__fields", &[&long[..1200]]) >= 2.0);
    assert!(passes(engine, "__fields", &[&long, &short]) < 1.05);
    let rolled_back = [&long[..1400], &lines(200, |_| r#"{"f4":"changed"}"#.into())].concat();
    assert!(passes(engine, "__fields", &[&rolled_back, &short]) >= 2.0);
}

#[test]
fn the_digits_of_valid_records_choose_a_later_decimal() {
    let line = |at: usize| {
        let number = match at {
            400 => "1.12345",
            // This record is bad, so its digits do not count.
            500 => "1.1234567,\"broken\"",
            1400 => "123456789012345678.5",
            _ => "1.5",
        };
        let text = "x".repeat(1000);
        format!(
            r#"{{"list":[{{"x":{number}}}],"map":{{"k{}":{number}}},"n":{number},"text":"{text}"}}"#,
            at % 300
        )
    };
    let values = lines(1500, line);
    let table = options("", &["__fields"], None).unwrap();
    let cache = InferenceCache::default();
    let engines = [(1, None), (4, None), (4, Some(&cache))];
    for engine in engines.map(|(threads, cache)| Engine { threads, kept_bytes: ALL, cache }) {
        // With a cache, the second read only gets the digits of the earlier records from there.
        assert_eq!(engine.read(&table, topic(&[&values[..1200]])).schema.matches("double").count(), 3);
        let schema = engine.read(&table, topic(&[&values])).schema;
        assert_eq!(schema.matches("decimal(38, 5)").count(), 3, "{schema}");
    }
}

#[test]
fn the_bytes_after_an_incomplete_record_do_not_complete_it() {
    // The next record begins with its length, and some lengths are a quote or a brace.
    let values = lines(600, |at| match at % 3 {
        0 => r#"{"a":"complete","b":1}"#.into(),
        1 => [r#"{"a":"incomplete"#, r#"{"a":"incomplete","b":1"#][at % 2].into(),
        _ => format!(r#"{{"a":"{}"}}"#, "}".repeat(at / 6)),
    });
    let engines = [0, ALL].map(|kept_bytes| Engine { threads: 1, kept_bytes, cache: None });
    check_engines(&options("", &["__fields"], Some(BadRows::Column)).unwrap(), &values, &engines);
}
