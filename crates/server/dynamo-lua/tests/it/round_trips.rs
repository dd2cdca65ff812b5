//! Laws of the libraries, and random input for their parsers.

use bytes::Bytes;
use dynamo_lua::Value;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::harness::{Commands, eval, eval_on};

const EQUAL: &str = "
    local function equal(a, b)
        if type(a) ~= 'table' or type(b) ~= 'table' then return a == b end
        for key, value in pairs(a) do if not equal(value, b[key]) then return false end end
        for key in pairs(b) do if a[key] == nil then return false end end
        return true
    end";

fn literal(bytes: &[u8]) -> String {
    format!("'{}'", bytes.iter().map(|byte| format!("\\{byte:03}")).collect::<String>())
}

/// The text of a Lua value.
fn value(number: BoxedStrategy<f64>) -> impl Strategy<Value = String> {
    let string = || vec(any::<u8>(), 0..40).prop_map(|bytes| literal(&bytes));
    let number = number.prop_map(|number| format!("{number:e}"));
    let leaf = prop_oneof![string(), number, any::<bool>().prop_map(|it| it.to_string())];
    leaf.prop_recursive(3, 40, 18, move |inner| {
        let entry = (string(), inner.clone()).prop_map(|(key, value)| format!("[{key}]={value}"));
        prop_oneof![vec(inner, 0..18), vec(entry, 0..18)]
            .prop_map(|it| format!("{{{}}}", it.join(",")))
    })
}

fn holds(condition: &str) -> bool {
    eval(&format!("{EQUAL} {condition}")) == Ok(Value::Integer(1))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn json_keeps_values(value in value(any::<i32>().prop_map(|it| f64::from(it) / 8.0).boxed())) {
        let text = format!("local v = {value} return equal(v, cjson.decode(cjson.encode(v)))");
        prop_assert!(holds(&text));
    }

    #[test]
    fn messagepack_keeps_values(value in value(prop_oneof![
        any::<f64>(),
        (any::<i64>(), 0..64).prop_map(|(integer, shift)| (integer >> shift) as f64),
    ].boxed())) {
        let text = format!("local v = {value} return equal(v, cmsgpack.unpack(cmsgpack.pack(v)))");
        prop_assert!(holds(&text));
    }

    #[test]
    fn a_struct_keeps_its_fields(
        options in "[<>]?(![1248])?",
        (short, long, double) in any::<(i16, u32, f64)>(),
        bytes in vec(any::<u8>(), 0..40),
    ) {
        let fields = format!("{short}, {long}, {double:e}");
        let text = format!(
            "local f, s = '{options}hxI5dBc0', {}
             local packed = struct.pack(f, {fields}, #s, s)
             return equal({{{fields}, s, #packed + 1}}, {{struct.unpack(f, packed)}})",
            literal(&bytes)
        );
        prop_assert!(holds(&text));
    }

    #[test]
    fn bit_computes_as_rust_does(left: i32, right: i32) {
        let text = format!(
            "local a, b = {left}, {right}
             return equal({{bit.bxor(a, b), bit.ror(bit.rol(a, b), b), bit.tobit('0x' .. bit.tohex(a))}},
                          {{{}, a, a}})",
            left ^ right
        );
        prop_assert!(holds(&text));
    }

    #[test]
    fn a_number_in_a_command_keeps_its_value(number: f64) {
        let text = format!("return tonumber(redis.call('echo', {number:e})) == {number:e}");
        prop_assert!(holds(&text));
    }

    #[test]
    fn no_input_breaks_a_library(
        text in r#"[-a-fsxuiI0-9%()\[\]^$*+?.{}:,"\\!<># ]{0,12}"#,
        bytes in vec(any::<u8>(), 0..20),
    ) {
        let script = "
            local text, bytes = ARGV[1], ARGV[2]
            for _, f in ipairs{cjson.decode, cmsgpack.unpack, struct.unpack, struct.size,
                               string.find, string.match, string.gsub, string.format} do
                pcall(f, text) pcall(f, bytes) pcall(f, text, bytes) pcall(f, text, text, #bytes - 9)
                pcall(f, bytes, text, text) pcall(f, text, 1.5, -3)
            end";
        let arguments = [Bytes::from(text), Bytes::from(bytes)];
        prop_assert_eq!(eval_on(&mut Commands::default(), script, &arguments), Ok(Value::Null));
    }

    #[test]
    fn no_text_breaks_the_compiler(
        text in r#"(return |local |x|1|=|\.|,|\(|\)|\{|\}|\[|\]|-|'|\\|\n| end | if | then | function){0,12}"#,
    ) {
        prop_assert!(eval(&text).is_ok());
    }
}
