// Package blocks stores the files of a backup as blocks in shared, immutable objects called packs, and reads them back.
//
// Every backup has a complete map from its files to blocks in packs, so it depends on no other backup. A Writer
// compares the files with an earlier backup, the parent, and stores the blocks that the parent does not have. It also
// rewrites a bounded number of unchanged blocks to keep restores fast. A Backup reads whole files or single blocks.
// ../README.md specifies the format, and ../DESIGN.md gives the reasons.
package blocks
