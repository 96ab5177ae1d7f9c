package pg

// SlotUpgradeVersion is the first major version whose logical replication slots pg_upgrade carries over. It discards
// those of an older server without a message.
//
// See https://www.postgresql.org/docs/current/logical-replication-upgrade.html.
const SlotUpgradeVersion = 17

// UpgradeProgress is how far the data directory of a node has been converted.
type UpgradeProgress string

const (
	// UpgradeStopped: the server of the old system was stopped for the upgrade, and its directory is unchanged.
	UpgradeStopped UpgradeProgress = "stopped"
	// UpgradeIncomplete: a conversion or its reversal has failed or was interrupted. It is never resumed, only reverted.
	UpgradeIncomplete UpgradeProgress = "incomplete"
	// UpgradeConverted: the data directory is that of the new system, flushed to disk. The old one and the bundle are kept.
	UpgradeConverted UpgradeProgress = "converted"
	// UpgradeSetAside: the directory of the old system was moved away, so that the node can be cloned.
	UpgradeSetAside UpgradeProgress = "set-aside"
)

// LocalUpgrade is the durable state of a major upgrade on one host. The zero LocalUpgrade means that no upgrade has
// changed anything there, or that its files have been removed.
type LocalUpgrade struct {
	// Attempt is the number of the attempt for which the state was recorded.
	Attempt  uint64          `json:"attempt,omitempty"`
	Progress UpgradeProgress `json:"progress,omitempty"`
	// Checkpoint is the latest checkpoint in the old control file when the server had stopped. It is zero unless the
	// shutdown was clean.
	Checkpoint LSN `json:"checkpoint,omitempty"`
	// Failure is why the conversion is incomplete, or why the converted server last failed to start. It is empty if the
	// conversion was interrupted.
	Failure string `json:"failure,omitempty"`
	// Started is set if a server may have written to the converted directory. That directory shares its files with the
	// old directory, so the old one is then unusable.
	Started bool `json:"started,omitempty"`
}
