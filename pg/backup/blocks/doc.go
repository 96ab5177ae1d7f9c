// Package blocks stores the files of a backup as blocks in shared, immutable objects called packs, and reads them back.
//
// Every backup has a complete map from its files to blocks in packs, so it depends on no other backup. A Writer
// compares the files with an earlier backup, the parent, and stores the blocks that the parent does not have. It also
// rewrites a bounded number of unchanged blocks to keep restores fast. A Backup reads whole files or single blocks.
// ../README.md specifies the format, and ../DESIGN.md gives the reasons.
//
// A pack is compressed in frames of several blocks. A slot is a block's position in its pack. The pack's index has the
// size of each frame and, for each slot, the digest of the block and its number in the file. An extent is a run of
// blocks that are consecutive in both a file and a pack. Blocks of zeros are never stored, and have no extent. A file
// is stored in parts, so that several goroutines can share a large one.
//
// A block of a pack is live if the parent refers to it. Compaction stores some unchanged blocks again, to defragment
// the new backup. The pin is the record that protects the packs of a backup from deletion until the backup is
// published.
package blocks
