// Package provision fills the data directory by a clone, a rewind or a restore. It also determines which replaced data
// must be retained, such as the writes of a standby that was promoted manually.
//
// A restore of the cluster first prepares a staged copy beside each node's data directory, usually while the server
// runs. The leader sets a goal for each copy. That of the next primary is recovered to the target, where it can be
// inspected, and is then promoted. The others replay ahead, and then follow the branch, which is the WAL that this
// promotion has written. The ID of a staging task has the restore's operation, and a version that increases with each
// change of its tasks.
//
// An assignment without a SystemID is that of the first node of a new cluster.
package provision
