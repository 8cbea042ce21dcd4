// Package accounts stores accounts. An account is a user whose password hash is in the storage
// instead of the password file, so that it can be managed without a shell.
//
// An account consists of entries in the list "accounts:", each named "USER ID":
//
//   - The invitation creates the account, and its ID is the account's ID. A reset replaces the
//     whole account, so that no concurrent change of the password survives it.
//   - Passwords are numbered, and the highest number counts. The invitation counts as number zero,
//     so the first password uses it up. A password's ID is derived from its number. Concurrent
//     changes therefore write the same entry, and only one of their passwords works.
//   - A membership assigns one group.
//
// An entry is never edited. It ends when its ID is added to the list of revoked tokens, which wins
// regardless of timestamps. Backups, restores, and a registry that starts on an older disk
// therefore treat such an end like the revocation of a token.
//
// The only exception is a repair that may have lost revocations, which erases an invitation's code.
// Package integrity therefore knows some fields of the entries.
package accounts
