// The settings that both examples read from the environment.

import { readFileSync } from "node:fs";

/** @param {string} name */
export function setting(name) {
  const value = process.env[name];
  if (!value) throw new Error(`${name} is not set; see docs/using/clients.md`);
  return value;
}

export const ca = readFileSync(`${setting("CERTS")}/ca.pem`);
