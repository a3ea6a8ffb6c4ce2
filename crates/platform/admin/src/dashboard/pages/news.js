// Applies the stream's patches. This module has no side effects.

/** Applies a patch: an object names the parts that changed, and a list holds a replacement. */
export function patched(old, step) {
  if (Array.isArray(step)) return step[0];
  const now = Array.isArray(old) ? [...old] : { ...old };
  for (const [key, part] of Object.entries(step)) {
    if (part === null) delete now[key];
    else now[key] = patched(now[key], part);
  }
  return now;
}
