package pg

import "time"

// UpgradeStage is how far a major upgrade has come on one host. The stages follow each other in the order below.
type UpgradeStage string

const (
	// UpgradeNone means that the host has no files of an upgrade.
	UpgradeNone UpgradeStage = ""
	// UpgradePrepared means that everything is done that needs no downtime. The data directory is unchanged.
	UpgradePrepared UpgradeStage = "prepared"
	// UpgradeBuilding means that the old data directory has been set aside and the new one is incomplete. No server may
	// be started.
	UpgradeBuilding UpgradeStage = "building"
	// UpgradeBuilt means that the new data directory is complete and durable, but not in place. No server may be
	// started.
	UpgradeBuilt UpgradeStage = "built"
	// UpgradeActive means that the new data directory is in place, and the old one has not been removed yet.
	UpgradeActive UpgradeStage = "active"
)

// UpgradeState is the state of a major upgrade on one host, as found on disk. The zero value means that there is none.
type UpgradeState struct {
	// ID identifies the upgrade.
	ID    string       `json:"id,omitempty"`
	Stage UpgradeStage `json:"stage,omitempty"`
	// Checkpoint is the position of the old primary's shutdown checkpoint. It is set from UpgradeBuilding on.
	Checkpoint LSN `json:"checkpoint,omitempty"`
	// NewSystemID is the system identifier of the new data directory. It is set from UpgradeBuilt on.
	NewSystemID SystemID `json:"new_system_id,omitempty"`
	// Started is set once a server has run on the new data directory. The old one shares its files, and is then unusable.
	Started bool `json:"started,omitempty"`
	// Finished is set once this host has updated the extensions and the planner statistics.
	Finished bool `json:"finished,omitempty"`
}

// UpgradeFinding is a problem that a major upgrade would have.
type UpgradeFinding struct {
	// Blocks is set if the upgrade would fail or lose data. Otherwise the finding is a warning.
	Blocks bool `json:"blocks,omitempty"`
	// Text describes the problem and the remedy.
	Text string `json:"text"`
}

// Rehearsal is the result of a successful major upgrade of a schema-only copy.
type Rehearsal struct {
	// Pause is the time from the shutdown of the copy until it accepted connections with the new version.
	Pause time.Duration `json:"pause"`
	// Relations is the number of tables and indexes whose files were linked.
	Relations int `json:"relations"`
	// BundleSize is the amount of data that each standby would receive.
	BundleSize Bytes `json:"bundle_size"`
	// Warnings describe what needs attention after the upgrade.
	Warnings []string `json:"warnings,omitempty"`
}
