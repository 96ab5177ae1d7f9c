package pg

import (
	"fmt"
	"math"
)

// Defect is a known defect of PostgreSQL that affects replication, promotion, backup or restore.
type Defect int

// The known defects. The table defects describes them.
const (
	DefectPromotionCorruptsWAL Defect = iota
	DefectWALReadLoops
	DefectRestoredWALRecycled
	DefectEarlyCommitsDoNotWait
	DefectOlderWALFails
	DefectSlotSyncDelaysPromotion
	DefectOlderWALHangs
	DefectUnloggedSequences
	DefectCascadeReconnect
	DefectTornControlFile
	DefectRenamedFiles
	DefectStandbySnapshotExport
	DefectWALSummaries
)

// never is the release that fixes a defect in a major version whose support ended before the fix.
const never = math.MaxInt

// defects lists the known defects, in the order of their fixes. To extend it, see testscripts/release/README.md.
//
// The source of a row is the section "Changes" in the release notes of its fixed releases, at
// https://www.postgresql.org/docs/release/; the row's comment identifies the entry by its subject and author. The
// numbers for version 14 are those of the releases of the same day. Version 13 is listed with never if the affected code
// is older than that version.
var defects = [...]struct {
	effect string
	// since has the first affected release of each major version, if that is not its first release. fixed has the first
	// correct release. A major version that is not in fixed does not have the defect.
	since, fixed minors
}{
	DefectPromotionCorruptsWAL: { // 13.9: WAL corruption after promotion (Dilip Kumar)
		effect: "a restore that ends within a WAL record can write an invalid WAL segment",
		fixed:  minors{13: 9, 14: 6},
	},
	DefectWALReadLoops: { // 15.11: endless loop at a record that crosses pages (Kyotaro Horiguchi)
		effect: "a standby can stop replaying at a WAL record that is split between the archive and the stream",
		fixed:  minors{13: 19, 14: 16, 15: 11, 16: 7, 17: 3},
	},
	DefectRestoredWALRecycled: { // 13.21: WAL recycling during archive recovery (Noah Misch)
		effect: "recovery can corrupt WAL files that it has fetched from the archive",
		fixed:  minors{13: 21, 14: 18},
	},
	DefectEarlyCommitsDoNotWait: { // 15.13: synchronous_standby_names after startup (Melnikov Maksim)
		effect: "commits just after a start of the primary may not wait for synchronous standbys",
		fixed:  minors{13: 21, 14: 18, 15: 13, 16: 9, 17: 5},
	},
	DefectOlderWALFails: { // 15.17 and 15.18: replay of multixact records (Heikki Linnakangas)
		effect: "a standby or a restore can fail repeatedly on WAL that an older minor release wrote",
		since:  minors{14: 21, 15: 16, 16: 12, 17: 8, 18: 2},
		fixed:  minors{14: 23, 15: 18, 16: 14, 17: 10, 18: 4},
	},
	DefectSlotSyncDelaysPromotion: { // 17.10: slot synchronization worker and promotion (Nisha Moond)
		effect: "the synchronization of logical slots can delay a promotion while the old primary does not respond",
		fixed:  minors{17: 10, 18: 4},
	},
	DefectOlderWALHangs: { // 15.19: self-deadlock in replay (Andrey Borodin)
		effect: "a standby or a restore can hang on WAL that an older minor release wrote",
		since:  minors{14: 23, 15: 18, 16: 14},
		fixed:  minors{14: 24, 15: 19, 16: 15},
	},
	DefectUnloggedSequences: { // 15.19: unlogged sequences after promotion (Fujii Masao)
		effect: "a recently created unlogged sequence can be unusable after a failover",
		fixed:  minors{15: 19, 16: 15, 17: 11, 18: 6},
	},
	DefectCascadeReconnect: { // 15.19: cascading standby after archive fallback (Marco Nenciarini)
		effect: "a standby that follows another standby can fail to reconnect after it has read from the archive",
		fixed:  minors{13: never, 14: 24, 15: 19, 16: 15, 17: 11, 18: 6},
	},
	DefectTornControlFile: { // 15.20: torn pg_control in base backups (David Steele)
		effect: "a base backup can contain a torn copy of pg_control",
		fixed:  minors{13: never, 14: 25, 15: 20, 16: 16, 17: 12, 18: 7},
	},
	DefectRenamedFiles: { // 15.20: non-relation files in base backups (David Steele)
		effect: "a base backup can contain a damaged copy of a file that is replaced meanwhile",
		fixed:  minors{13: never, 14: 25, 15: 20, 16: 16, 17: 12, 18: 7},
	},
	DefectStandbySnapshotExport: { // 15.20: snapshot export during recovery (Peter Geoghegan)
		effect: "pg_dump --jobs on a standby can corrupt the dump and that standby",
		fixed:  minors{13: never, 14: 25, 15: 20, 16: 16, 17: 12, 18: 7},
	},
	DefectWALSummaries: { // 17.12: order and selection of WAL summaries (Fujii Masao, Ayush Tiwari)
		effect: "an incremental backup that uses WAL summaries can contain outdated pages",
		fixed:  minors{17: 12, 18: 7},
	},
}

// DefectsOf returns the known defects of a release, in the order of their fixes.
func DefectsOf(r Release) (found []Defect) {
	for d := range Defect(len(defects)) {
		if d.Affects(r) {
			found = append(found, d)
		}
	}
	return found
}

// Affects reports whether a release has the defect. It returns false for the zero Release, and for a release that is
// newer than the table.
func (d Defect) Affects(r Release) bool {
	return defects[d].since[r.Major()] <= r.Minor() && r.Minor() < defects[d].fixed[r.Major()]
}

// FixedIn returns the first release of a major version that corrects the defect. It returns zero if that version never
// had the defect, or has no such release.
func (d Defect) FixedIn(major int) Release {
	minor, affected := defects[d].fixed[major]
	if !affected || minor == never {
		return 0
	}
	return NewRelease(major, minor)
}

// String describes the effect of the defect, as a clause without a final period.
func (d Defect) String() string { return defects[d].effect }

// Warning describes the defect to the operator of an affected release, and ends with the remedy.
func (d Defect) Warning(r Release) string {
	if fixed := d.FixedIn(r.Major()); fixed != 0 {
		return fmt.Sprintf("in PostgreSQL %s, %s: install %s or later", r, d, fixed)
	}
	return fmt.Sprintf("in PostgreSQL %s, %s: upgrade to a later major version, because %d receives no more fixes",
		r, d, r.Major())
}
