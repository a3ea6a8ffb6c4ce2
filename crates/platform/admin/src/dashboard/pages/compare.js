// A line diff of two texts. This module has no side effects.

/** Lines of context around a change. */
const AROUND = 2;

/** Returns pairs of a sign and a line: "-" removed, "+" added, " " unchanged, "…" for omitted unchanged lines. */
export function compare(before, after) {
  return shorten(steps(before, after));
}

/** The full diff of two lists of lines or words. */
export function steps(before, after) {
  const common = lengths(before, after);
  const lines = [];
  let [i, j] = [0, 0];
  while (i < before.length || j < after.length) {
    if (i < before.length && j < after.length && before[i] === after[j]) {
      lines.push([" ", before[i]]);
      [i, j] = [i + 1, j + 1];
    } else if (j === after.length || (i < before.length && common[i + 1][j] >= common[i][j + 1])) {
      lines.push(["-", before[i++]]);
    } else {
      lines.push(["+", after[j++]]);
    }
  }
  return lines;
}

/** The length of the longest common subsequence of the suffixes at i and j. */
function lengths(before, after) {
  const table = Array.from({ length: before.length + 1 }, () => new Uint16Array(after.length + 1));
  for (let i = before.length - 1; i >= 0; i--) {
    for (let j = after.length - 1; j >= 0; j--) {
      table[i][j] = before[i] === after[j] ? table[i + 1][j + 1] + 1 : Math.max(table[i + 1][j], table[i][j + 1]);
    }
  }
  return table;
}

function shorten(lines) {
  const near = lines.map((_, at) => lines.slice(Math.max(0, at - AROUND), at + AROUND + 1).some(([sign]) => sign !== " "));
  const short = [];
  lines.forEach((line, at) => {
    if (near[at]) short.push(line);
    else if (short.at(-1)?.[0] !== "…") short.push(["…", ""]);
  });
  return short;
}
