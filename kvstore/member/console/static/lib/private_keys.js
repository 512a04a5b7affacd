// Detection of PEM private keys, with the pattern of kvstore/util/private_keys.py.

const PRIVATE_KEY = /-----BEGIN [A-Z0-9 ]{0,32}PRIVATE KEY(?: BLOCK)?-----(?:[\t-\r ]|\\[rn]?){0,256}(?:[A-Za-z0-9+/]{16}|Proc-Type:|Version:|Comment:)/;

const letters = new TextDecoder("latin1");

/**
 * Return whether any of the values has a private key.
 * @param {Array<Uint8Array|null|undefined>} values
 */
export const anyPrivateKey = (...values) => values.some((value) => value && PRIVATE_KEY.test(letters.decode(value)));
