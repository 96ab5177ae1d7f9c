// Package backup stores base backups and WAL in a repository, which is a directory or an object store, and maintains
// the backup catalog.
//
// It names, compresses, encrypts and verifies objects, and records which cluster owns the repository. Its subpackages
// take and restore backups and archive WAL. An object becomes visible only when it is complete, and reading a damaged
// object always results in an error. DESIGN.md gives the rationale. README.md describes the layout and how to restore
// manually.
//
// # Terms
//
// A record is a JSON object that is stored without compression or encryption. It ends with a checksum and, if the
// repository has a key, a MAC. The record ram.json names the owner and the system identifier of the repository's first
// database system.
//
// The catalog consists of the records in each backup's directory: the entry, whose existence makes the backup complete,
// and the optional retention settings and verification result.
//
// Backups store their blocks in shared objects called packs, which are named after the backup that wrote them. A
// complete backup has a record (packsFile) that lists the packs that it uses. Until then its pin, the first record that
// it writes, names the backups whose packs it may use.
//
// A major upgrade creates a new database system: the cluster gets another system identifier and starts again on
// timeline 1, so the names of WAL files repeat. A repository therefore stores the backups and WAL of each system
// separately. The first system, which ram.json names, is at the top level. Each later system has the same layout below
// a prefix.
//
// # Authenticity
//
// age encrypts to a public key and therefore does not authenticate the writer. When a key file is configured, objects
// also carry a message authentication code (MAC): an HMAC-SHA-256 under a key derived from the secret in that file. The
// MAC covers the object's full name and the cluster's system identifier. An attacker therefore cannot swap two objects,
// or substitute an object from another cluster or from before a major upgrade.
//
// In an encrypted object, a stanza in the age header holds the MAC of the file key. age authenticates each chunk with
// the file key, so a reader never returns unauthenticated content. See https://age-encryption.org/v1.
//
// In a JSON record, the second-to-last member holds the MAC of the preceding text.
//
// A record without a valid MAC is unauthenticated: it is forged, predates the key, or has a key that this host lacks.
package backup
