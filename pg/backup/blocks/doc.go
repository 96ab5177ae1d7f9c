// Package blocks stores the files of a backup as blocks in shared, immutable packs, and reads them back.
//
// Every backup has a complete map from its files to blocks in packs, so it depends on no other backup. A Writer stores
// only the blocks that its parent does not have, and rewrites a bounded number of others to keep restores fast. A Backup
// reads whole files or single blocks. ../README.md specifies the format, and ../DESIGN.md gives the reasons.
package blocks
