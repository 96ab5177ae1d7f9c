package pgconf

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
)

const restoreCommandSetting = "restore_command"

// copyCheck precedes restore_command, which a standby runs in its data directory before it first connects to an
// upstream. A manual copy inherits a node's name, slot and password file, and would confirm commits that no node has
// (S2), so the exit status 255 aborts its start. A copy without those settings starts, but gets no WAL from ramd, which
// would take its requests for the node's. pg_rewind runs the command where there is no postmaster.pid.
//
// See https://www.postgresql.org/docs/current/runtime-config-wal.html#GUC-RESTORE-COMMAND.
const copyCheck = copyCheckPrefix + `'%s'; then while read -r line; do case $line in primary_*) ` +
	`echo "this copy would act as a node of the cluster: delete the primary_ lines from its ram.conf" >&2; ` +
	`exit 255;; esac; done <ram.conf; exit 1; fi; `

const copyCheckPrefix = "if test -e postmaster.pid && ! test . -ef "

// addCopyCheck adds copyCheck to the settings. It applies to every role, because PostgreSQL 13 needs a restart for a
// change of restore_command. For the same reason, only a new cluster of that version has the check.
func addCopyCheck(settings map[string]string, a state.Assignment, host HostValues) {
	isAddedByReload := host.AddsCopyCheck && !NeedsRestart(restoreCommandSetting, a.Server.Version)
	if isWanted := a.HasPlainDefaults() || isAddedByReload; !isWanted || host.DataDir == "" {
		return
	}
	dir := strings.NewReplacer("'", `'\''`, "%", "%%").Replace(host.DataDir)
	settings[restoreCommandSetting] = fmt.Sprintf(copyCheck, dir) + cmp.Or(settings[restoreCommandSetting], "exit 1")
}
