package api

import (
	"time"

	"github.com/ramhq/ram/pg"
	retention "github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
)

// CreateBackupRequest starts an on-demand backup.
type CreateBackupRequest struct {
	// Schedule names the backup block that supplies defaults for the other fields. It may be empty if the spec has only
	// one.
	Schedule string `json:"schedule,omitempty"`
	// Repository, From and Name are as in a backup block. The block's keep rule deletes only backups with the block's
	// name.
	Repository string `json:"repository,omitempty"`
	From       string `json:"from,omitempty"`
	Name       string `json:"name,omitempty"`
	// Full stores every block again. By default, a backup shares unchanged blocks with earlier ones.
	Full bool `json:"full,omitempty"`
	// BackupName is an alias for Name, and Node for From.
	BackupName string  `json:"backup_name,omitempty"`
	Node       NodeRef `json:"node_id,omitempty"`
	By         string  `json:"by,omitempty"`
}

// VerifyBackupRequest starts the verification of a backup.
type VerifyBackupRequest struct {
	Repository string `json:"repository,omitempty"`
	// Backup is an ID, "latest", or a name, which selects the newest backup with that name.
	Backup string `json:"backup"`
	// Quick compares the stored objects with their checksums and restores nothing.
	Quick bool `json:"quick,omitempty"`
	// All also reads every backup and WAL file that the repository retains.
	All bool `json:"all,omitempty"`
	// Node is where the backup is restored. If it is empty, ram chooses a node.
	Node string `json:"node,omitempty"`
	By   string `json:"by,omitempty"`
}

// DeleteBackupsRequest deletes backups.
type DeleteBackupsRequest struct {
	Repository string `json:"repository,omitempty"`
	// Backups are the IDs of the backups to delete.
	Backups []string `json:"backups" audit:"backups"`
	By      string   `json:"by,omitempty"`
}

// KeepBackupRequest sets the time until which a backup is kept, regardless of the retention policy.
type KeepBackupRequest struct {
	Repository string `json:"repository,omitempty"`
	// Backup is an ID, "latest", or a name, which selects the newest backup with that name.
	Backup string `json:"backup" audit:"backup"`
	// Until replaces the previous time. If it is omitted, only the retention policy keeps the backup.
	Until time.Time `json:"until,omitzero"`
	By    string    `json:"by,omitempty"`
}

// RetentionRequest requests the reasons why backups are kept. It changes nothing.
type RetentionRequest struct {
	// Schedule limits the response to the backups of one backup block.
	Schedule string `json:"schedule,omitempty"`
	// Keep replaces attributes of the keep blocks, by name, to preview another policy.
	Keep map[string]int `json:"keep,omitempty"`
}

// RetainedBackup is the decision of the retention policy about one backup.
type RetainedBackup struct {
	retention.Verdict
	Repository string `json:"repository"`
}

// RestorePointRequest creates a named restore point.
type RestorePointRequest struct {
	Name string `json:"name" audit:"name"`
	By   string `json:"by,omitempty"`
}

// BackupInfo is one backup in a repository.
type BackupInfo struct {
	state.CatalogBackup
	Repository  string `json:"repository"`
	Cluster     string `json:"cluster"`
	Role        string `json:"role,omitempty"`
	Version     string `json:"version,omitempty"`
	Compression string `json:"compression,omitempty"`
	Encrypted   bool   `json:"encrypted"`
	Parts       int    `json:"parts" api:"internal"` // the number of packs
	By          string `json:"by,omitempty"`
	// Parent is the earlier backup whose unchanged blocks this one shares. Deleting the parent does not affect this
	// backup.
	Parent string `json:"parent,omitempty"`
	// Verification is the result of the latest verification, if there was one.
	Verification *BackupVerification `json:"verification,omitempty"`
}

// BackupVerification is the result of a verification, which restores the backup.
type BackupVerification struct {
	At    time.Time     `json:"at"`
	Node  string        `json:"node"`
	OK    bool          `json:"ok"`
	Error string        `json:"error,omitempty"`
	Took  time.Duration `json:"took_ns"`
	// LSN and Timeline are the position at which recovery ended.
	LSN      pg.LSN      `json:"lsn,omitempty"`
	Timeline pg.Timeline `json:"timeline,omitempty"`
	// Pages and Indexes are the numbers of pages and indexes checked.
	Pages   int64 `json:"pages,omitempty"`
	Indexes int64 `json:"indexes,omitempty"`
}

// BackupDetail is one backup with its recovery range.
type BackupDetail struct {
	BackupInfo
	Objects []BackupObject `json:"objects" api:"internal"`
	// Range is the recovery range of this backup. It is omitted if it could not be read.
	Range *RecoveryRange `json:"range,omitempty"`
}

// BackupObject is one object in the repository.
type BackupObject struct {
	Name string `json:"name"`
	// Stored is the size in the repository, Plain the size before compression and encryption.
	Stored pg.Bytes `json:"stored"`
	Plain  pg.Bytes `json:"plain"`
	SHA256 string   `json:"sha256"`
}

// RecoveryRange is a range of WAL that can be restored.
type RecoveryRange struct {
	From     pg.LSN      `json:"from"`
	To       pg.LSN      `json:"to"`
	Timeline pg.Timeline `json:"timeline"`
	// Since and Until are the approximate times of From and To: the end of a backup, and when the
	// last WAL file was archived.
	Since time.Time `json:"since"`
	Until time.Time `json:"until"`
	// Gap is the missing or damaged WAL file at which the range ends.
	Gap string `json:"gap,omitempty"`
	// UntilNow is set if everything up to the present can be restored: the primary archives the rest
	// of its WAL when it is stopped for the restore.
	UntilNow bool `json:"until_now,omitempty"`
}

// Restorable describes what can be restored from repositories.
type Restorable struct {
	Periods []Period       `json:"periods"`
	Damage  []state.Damage `json:"damage"`
}

// Period is a range of target times that a restore accepts: from Since, and before Until unless UntilNow is set. Until
// is the last archived commit, or the beginning of the next period. If it equals Since, only the end of the backup can
// be restored. The periods of one PostgreSQL system in a repository do not overlap in time.
type Period struct {
	RecoveryRange
	Repository string `json:"repository"`
	// Backup is the ID of the backup from which a restore to Since starts. From is its end.
	Backup string `json:"backup"`
}

// ClaimRepositoryRequest claims a repository for this cluster.
type ClaimRepositoryRequest struct {
	Repository string `json:"repository,omitempty"`
	// EndIsolation claims no repository, and returns an empty response. It only lets a cluster that was created from a
	// backup use its archive_command, endpoint and notifications, as the claim of another cluster's repository does.
	EndIsolation bool `json:"end_isolation,omitempty"`
	// DryRun only returns the current owner.
	DryRun bool   `json:"dry_run,omitempty" audit:"dry run"`
	By     string `json:"by,omitempty"`
}

// ClaimRepositoryResponse identifies the cluster that owns a repository, or owned it before the takeover.
type ClaimRepositoryResponse struct {
	Repository string    `json:"repository"`
	Cluster    string    `json:"cluster"`
	ClusterID  string    `json:"cluster_id"`
	Since      time.Time `json:"since"`
	// Own is set if the owner is this cluster.
	Own bool `json:"own"`
	// Isolated is set if, after the request, the cluster still uses no archive_command, endpoint or notifications.
	Isolated bool `json:"isolated,omitempty"`
}

// RestoreRequest restores the whole cluster to a point in time.
type RestoreRequest struct {
	Repository string `json:"repository,omitempty"`
	// Backup is an ID, or a name, which selects the newest backup with that name. If it is empty or "latest", the
	// newest backup from which the target can be reached is used.
	Backup string               `json:"backup,omitempty"`
	Target state.RecoveryTarget `json:"target,omitzero" audit:"target"`
	// Node is the node that becomes the primary. The default is the present primary.
	Node string `json:"node,omitempty"`
	// BackupName is an alias for Backup, and TargetNode for Node.
	BackupName string  `json:"backup_name,omitempty"`
	TargetNode NodeRef `json:"target_node,omitempty"`
	// AcceptGap is the first missing file of a gap in the archive. A restore without a target may end at that gap, and
	// is rejected at any other.
	AcceptGap string `json:"accept_gap,omitempty"`
	// FullCopy downloads all blocks of the backup, including those that are already in the data directories.
	FullCopy bool `json:"full_copy,omitempty"`
	// StopWrites stops the primary first. Otherwise the cluster accepts writes while the restore is staged, and discards
	// those after Target.
	StopWrites bool `json:"stop_writes,omitempty"`
	// DryRun only returns the plan.
	DryRun bool   `json:"dry_run,omitempty" audit:"dry run"`
	By     string `json:"by,omitempty"`
}

// RestoreResponse is the plan of a restore.
type RestoreResponse struct {
	// Operation is the ID of the restore. It is zero in a dry run.
	Operation uint64               `json:"operation,omitempty"`
	Backup    BackupInfo           `json:"backup"`
	Target    state.RecoveryTarget `json:"target,omitzero"`
	Range     *RecoveryRange       `json:"range,omitempty"`
	Node      string               `json:"node"`
	// RecoveryTime estimates the duration of a new restore. It is zero until a backup in the repository is verified.
	RecoveryTime time.Duration `json:"recovery_time_ns,omitempty"`
	// Steps describes the steps in order.
	Steps []string `json:"steps"`
	// DataLoss describes the data that the restore discards.
	DataLoss string `json:"data_loss,omitempty"`
	// Warnings are problems with the backup or the archived WAL that are not known to prevent the restore.
	Warnings []string `json:"warnings,omitempty"`
}
