// Package upgrades executes this host's part of a major upgrade: the checks and the rehearsal, the conversion of the
// data directory, the transfer of the bundle, the rollback, and the repairs afterwards.
//
// Package reconcile/nodeplan chooses the actions, and pg/instance/upgrade changes the files.
package upgrades
