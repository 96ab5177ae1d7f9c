package pgconf

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// ChangedSetting is a change to a setting of a running server.
type ChangedSetting struct{ Name, From, To string }

// notShown lists the settings that depend on the location of the configuration files, and those that identify a
// standby's upstream.
var notShown = []string{
	"config_file", "data_directory", "external_pid_file", "hba_file", "ident_file",
	"primary_conninfo", "primary_slot_name",
}

// Adopted returns the settings that change when an externally created server is restarted with an assignment. They are
// in the same order as in running.
func Adopted(a state.Assignment, running []pg.RunningSetting) []ChangedSetting {
	const ownCertificate = "a certificate of the cluster"
	// The host values are descriptions for the operator, in place of paths that are not known here.
	entries, err := pg.ParseConf(FilesFor(a, HostValues{
		Certificate: ownCertificate, ArchiveCommand: "ramd",
		RestoreCommand: "ramd", RestrictsPlugins: true, StandbyExitsAtCrash: true,
	}).Managed)
	if err != nil {
		panic("pgconf: cannot parse the output of RenderConf: " + err.Error())
	}
	next := pg.EffectiveConf(entries)
	next[SocketDirsSetting] = cmp.Or(a.Settings[SocketDirsSetting], "that of ramd") // ramd's socket directory always exists
	var changed []ChangedSetting
	for _, s := range running {
		to, set := next[strings.ToLower(s.Name)]
		ofStandby := a.Role() == state.RoleStandby && s.Name == SyncNamesSetting // it applies only after a failover
		staysDefault := !set && !s.Configured
		if staysDefault || slices.Contains(notShown, s.Name) || ofStandby {
			continue
		}
		if !set {
			to = s.Default
		}
		if known, ok := pg.LookupSetting(s.Name, a.Server.Version); ok {
			to = known.Normalize(to)
		}
		if !sameValue(s.Name, s.Value, to, a.Server.Version) {
			changed = append(changed, ChangedSetting{s.Name, s.Value, to})
		}
	}
	return changed
}

// KeepSynchronous makes commits wait for standbys that do not use ram's names yet; see state.Adoption.
func KeepSynchronous(settings map[string]string, standbys int) {
	const anyName = "*"
	settings[SyncNamesSetting] = pg.SyncNames{K: standbys, Members: []string{anyName}}.String()
}

// AdoptionEffects describes the effects of an adoption other than on settings, such as on authentication rules and the
// log location. forwards is the result of spec.Cluster.ForwardsToCommand. It is set if ramd runs the spec's
// archive_command.
func AdoptionEffects(a state.Assignment, found pg.ExistingServer, forwards bool) (lines []string) {
	if lost := LostRules(a, found.HBA); len(lost) > 0 {
		lines = append(lines, "pg_hba.conf loses rules that the spec does not have in hba: "+strings.Join(lost, "; "))
	}
	if added := addedRules(a, found.HBA); len(added) > 0 {
		lines = append(lines, "pg_hba.conf gains rules for ram's roles, and the following rules for other roles: "+
			strings.Join(added, "; "))
	}
	if found.NextLog != "" && a.Settings["logging_collector"] != "on" {
		line := "the log continues in " + found.NextLog + ", which only root can read"
		if found.Log != "" {
			line += ", instead of " + found.Log
		}
		lines = append(lines, line)
	}
	if forwards && found.Archives() {
		lines = append(lines, "the spec's archive_command keeps receiving all WAL: ramd runs it for each file in the archive")
	}
	specHasCommand := forwards || a.Settings[archiveCommandSetting] != ""
	keepsCommand := found.Archives() && specHasCommand
	if lost := lostVariables(found.Environment); len(lost) > 0 && keepsCommand {
		lines = append(lines, "archive_command loses the environment variables "+strings.Join(lost, ", ")+
			": if the command needs any of them, set them in the command")
	}
	if found.StartConf != "" {
		lines = append(lines, "writes disabled into "+found.StartConf+": from then on only ram starts PostgreSQL at boot")
	}
	return append(lines, "adds a Unix socket for ramd to the existing ones")
}

// usualVariables matches the environment variables that ram also sets. It also matches variables that shells, sudo,
// systemd and Debian's tools set for their own use.
var usualVariables = regexp.MustCompile(`^(?:PATH|PGDATA|LANG|LANGUAGE|_|(?:OLD)?PWD|SHELL|SHLVL|TERM|MAIL|USER|LOGNAME|LS_COLORS|` +
	`INVOCATION_ID|JOURNAL_STREAM|NOTIFY_SOCKET|PGLOCALEDIR|PGSYSCONFDIR|PG_GRANDPARENT_PID|(?:LC|SUDO|XDG|SYSTEMD|MEMORY_PRESSURE|PG_OOM)_.*)$`)

// lostVariables returns the environment variables that may have been set deliberately.
func lostVariables(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), usualVariables.MatchString)
}

// addedRules returns the lines of an assignment that match no rule in a running server's pg_hba.conf, except those for
// ram's own roles.
func addedRules(a state.Assignment, running []string) (added []string) {
	for _, line := range a.HBA {
		exists := slices.ContainsFunc(running, func(rule string) bool { return containsRule(line, rule) })
		if !exists && !hbaNames(line, OwnRoles()...) {
			added = append(added, line)
		}
	}
	return added
}

// containsRule reports whether a line of pg_hba.conf contains the given rule, with or without additional options.
func containsRule(line, rule string) bool {
	words := strings.Fields(line)
	if len(words) > 3 && words[0] == "local" && words[3] == "ident" {
		words[3] = "peer" // as PostgreSQL interprets it
	}
	return strings.HasPrefix(strings.Join(words, " ")+" ", rule+" ")
}

// LostRules returns the rules of a running server's pg_hba.conf that the assignment does not contain. The rules in
// running must not include options.
func LostRules(a state.Assignment, running []string) (lost []string) {
	for _, rule := range running {
		if !slices.ContainsFunc(a.HBA, func(line string) bool { return containsRule(line, rule) }) {
			lost = append(lost, rule)
		}
	}
	return lost
}
