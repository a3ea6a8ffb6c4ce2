//! Generates random programs that yield inside every kind of control flow, with values of every
//! type in locals, in globals and on the operand stack. The programs mix their results into memory,
//! so that the results affect the digests.

use quorate_contracts::Random;

use crate::harness::module;

const FUNCTIONS: u64 = 3;

/// Each type, with its conversions from and to `i32`.
const TYPES: [(&str, &str, &str); 5] = [
    ("i32", "", ""),
    ("i64", "i64.extend_i32_s i64.const 20 i64.rotl", "i64.const 20 i64.rotr i32.wrap_i64"),
    ("f32", "f32.reinterpret_i32", "i32.reinterpret_f32"),
    ("f64", "f64.convert_i32_s", "i32.trunc_sat_f64_s"),
    ("v128", "i32x4.splat", "i32x4.extract_lane 3"),
];

pub(crate) fn program(seed: u64) -> String {
    let mut generator = Generator { random: Random::new(seed), function: 0, labels: Vec::new() };
    let functions: String = (0..FUNCTIONS).map(|index| generator.function(index)).collect();
    let globals = TYPES.map(|(ty, ..)| {
        let zero = if ty == "v128" { "i64x2 0 0" } else { "0" };
        format!("(global ${ty} (mut {ty}) ({ty}.const {zero}))")
    });
    module(&format!(
        r#"{} (table funcref (elem $f0 $f1 $f2)) {functions}
        (func $note (param i32) (result i32)
          (i32.store (i32.const 0) (i32.mul (i32.const 0x9e3779b1)
            (i32.add (i32.const 1) (i32.xor (local.get 0) (i32.load (i32.const 0))))))
          (i32.load16_u (i32.const 2)))
        (func (export "_start") (call $exit (call $f2 (call $f2 (call $f1 (i32.const 1))))))"#,
        globals.concat()
    ))
}

struct Generator {
    random: Random,
    function: u64,
    /// The enclosing labels, which all take an `i32`.
    labels: Vec<String>,
}

impl Generator {
    fn function(&mut self, index: u64) -> String {
        self.function = index;
        self.labels = vec!["$out".into()];
        let locals: String =
            TYPES[1..].iter().map(|(ty, ..)| format!("(local ${ty} {ty})")).collect();
        format!(
            "(func $f{index} (param $i32 i32) (result i32) {locals} block $out (result i32) {} end)\n",
            self.value(5)
        )
    }

    fn label(&mut self) -> String {
        self.labels[self.random.below(self.labels.len() as u64) as usize].clone()
    }

    /// Generates code that leaves one `i32` on the stack. In the templates, `@` stands for more
    /// such code and `?` for a random condition.
    fn value(&mut self, depth: u32) -> String {
        let (ty, from, to) = TYPES[self.random.below(5) as usize];
        let outer = self.label();
        let other = self.label();
        let own = format!("$l{depth}");
        let callee = self.random.below(self.function.max(1));
        let choice = if depth == 0 { self.random.below(4) } else { 4 + self.random.below(14) };
        let template = match choice {
            0 => "call $yield".into(),
            1 | 2 => format!("local.get ${ty} {to}"),
            3 => format!("global.get ${ty} {to}"),
            4 | 5 => format!("@ {from} local.set ${ty} @"),
            6 => format!("@ {from} global.set ${ty} @"),
            7 => format!("@ {from} @ drop {to}"),
            8 => format!("block {own} (result i32) @ @ i32.add end"),
            9 => format!("? if {own} (result i32) @ else @ end"),
            10 => "@ ? if @ drop end".into(),
            11 => "loop (result i32) @ @ i32.add ? br_if 0 end".into(),
            12 => format!("@ ? br_if {outer}"),
            13 => format!("? if @ ? br_table {outer} {other} block @ drop end end @"),
            14 => "block (result i32 i32) @ @ end i32.sub".into(),
            15 if self.function > 0 => format!("@ call $f{callee}"),
            16 if self.function > 0 => {
                format!("@ i32.const {callee} call_indirect (param i32) (result i32)")
            }
            _ => "? if @ return end @".into(),
        };
        let enclosing = self.labels.len();
        self.labels.extend(matches!(choice, 8 | 9).then_some(own));
        let words = template.split(' ').map(|word| match word {
            "@" => self.value(depth - 1),
            "?" => "(i32.lt_u (call $note (i32.const 5)) (i32.const 20000))".into(),
            word => word.into(),
        });
        let code = words.collect::<Vec<_>>().join(" ");
        self.labels.truncate(enclosing);
        code + " call $note\n"
    }
}
