package pgconf

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// ReleasedHost has the host-specific inputs for releasing a server.
type ReleasedHost struct {
	// Running are the settings of the server while ram manages it.
	Running []pg.RunningSetting
	// Original is set for an adopted server, whose original files apply again.
	Original *OriginalFiles
	// OwnCertificate is ramd's certificate file, which the server stops using. Certificate is a copy of it.
	OwnCertificate, Certificate string
	// Passfile has the password of state.StandbyRole.
	Passfile string
	// SystemUser is the system user that runs the server.
	SystemUser string
	Patroni    PatroniHost
}

// OriginalFiles is the configuration that a server had before its adoption.
type OriginalFiles struct {
	// Values are the settings in its files, by name. Numbers may lack their unit.
	Values map[string]string
	// Auto are the settings in its postgresql.auto.conf, which Values omits.
	Auto map[string]string
	// HBA and Ident are the texts of pg_hba.conf and pg_ident.conf.
	HBA, Ident string
}

// ReleasedFiles is the configuration of a released server.
type ReleasedFiles struct {
	// Effective has all effective settings of the server, in configuration file format.
	Effective string
	// Main is the text of postgresql.conf. It is empty if the server has an original one, which is left unchanged.
	Main string
	// Auto is the text of postgresql.auto.conf, as ALTER SYSTEM would have written it.
	Auto       string
	HBA, Ident string
	// Patroni is Patroni's configuration for the server, and Base the matching postgresql.base.conf. Both are empty
	// unless the server is released to Patroni.
	Patroni, Base string
}

const (
	releasedHeader = "The settings with which the server ran when ram released it."
	releasedRole   = "# The standbys of this server.\n"
	peerMap        = "superuser"
)

// ReleasedFilesFor returns the configuration of a released server, which keeps its current settings. For an adopted
// server, settings that differ from its original files go into postgresql.auto.conf.
func ReleasedFilesFor(a state.Assignment, c *spec.Cluster, host ReleasedHost) ReleasedFiles {
	auto, files := map[string]string{}, ReleasedFiles{}
	settings := releasedSettings(a, host)
	if a.Upstream() != nil {
		// With PostgreSQL's default, commits could wait for 5 s after the restart of the primary.
		settings["wal_retrieve_retry_interval"] = "100ms"
	}
	files.Effective = pg.RenderConf(releasedHeader, settings)
	if host.Original == nil {
		if settings["logging_collector"] == "" { // under ram, its log went to a file of ramd
			settings["logging_collector"] = "on"
		}
		files.Main = pg.RenderConf(releasedHeader, settings)
		if c.ReleaseTo == spec.ReleaseToPatroni {
			files.addPatroni(a, c, host, settings)
		}
	} else {
		for name, value := range settings {
			if previous, set := host.Original.Values[name]; !set || !sameValue(name, previous, value, a.Server.Version) {
				auto[name] = value
			}
		}
		host.Original.restoreSettings(a, auto)
	}
	if a.Upstream() != nil {
		info := pg.NodeConninfo(a.Upstream().Host, a.Upstream().Port, state.StandbyRole)
		info["application_name"], auto["primary_slot_name"] = ReleasedNames(c, a.Node)
		info["passfile"] = host.Passfile
		authenticateUpstream(info, a)
		auto["primary_conninfo"] = info.String()
	}
	files.Auto = autoConf + pg.RenderConf("", auto)
	files.HBA, files.Ident = releasedAccess(a, c, host)
	return files
}

// restoreSettings adds to auto the original settings that a spec cannot express.
func (f *OriginalFiles) restoreSettings(a state.Assignment, auto map[string]string) {
	for name, value := range f.Auto {
		replacedByArchive := archivesWAL(a) && strings.HasPrefix(name, "archive_")
		if name == "cluster_name" || name == "restore_command" || replacedByArchive {
			auto[name] = value
		}
	}
	// A value left by an earlier recovery would keep a standby from following newer timelines.
	if timeline, set := f.Values["recovery_target_timeline"]; set && timeline != "latest" {
		auto["recovery_target_timeline"] = "latest"
	}
}

// ReleasedNames returns the application_name and the replication slot of a released standby. For a release to Patroni,
// both follow Patroni's naming. Patroni would otherwise change them while commits wait for the standby.
func ReleasedNames(c *spec.Cluster, node string) (application, slot string) {
	if c.ReleaseTo == spec.ReleaseToPatroni {
		return node, pg.PatroniSlotName(node)
	}
	return pg.ReleasedName(node), pg.ReleasedName(node)
}

// authenticateUpstream keeps TLS on a standby's connection. ramd's certificates are no longer renewed, so a standby that
// verified them would stop replicating when they expire. The server is authenticated by SCRAM channel binding instead.
func authenticateUpstream(info pg.Conninfo, a state.Assignment) {
	switch {
	case a.TLS < state.TLSVerified:
	case a.TLSCAFile != "":
		info.VerifyServer(a.TLSCAFile)
	default:
		info["sslmode"], info["channel_binding"], info["gssencmode"] = "require", "require", "disable"
	}
}

// notReleased lists the settings that belong to ram, and those that depend on the location of the configuration files.
var notReleased = append([]string{
	"cluster_name", "restore_command", "recovery_target_timeline",
	SocketDirsSetting, SyncNamesSetting, standbySlotsSetting,
}, notShown...)

// releasedSettings returns the settings that a server keeps after its release, without those that depend on ram. It
// omits defaults, unless the original files set that parameter and would otherwise override them.
func releasedSettings(a state.Assignment, host ReleasedHost) map[string]string {
	settings := map[string]string{}
	for _, s := range withAssigned(host.Running, a) {
		name := strings.ToLower(s.Name)
		_, inOriginal := host.originalValue(name)
		ofRamArchive := archivesWAL(a) && strings.HasPrefix(name, "archive_")
		ofRam := slices.Contains(notReleased, name) || strings.HasPrefix(name, "ram.") || ofRamArchive
		if name == "recovery_init_sync_method" || name == restartAfterCrashSetting {
			// ramd may have chosen the running value for one start, or because the server is a standby.
			s.Value = a.Settings[name]
			ofRam = s.Value == ""
		}
		unset := s.Value == "" && strings.HasPrefix(name, "lc_") // the default, which is not valid in a file
		explicit := s.Configured || inOriginal
		if explicit && !ofRam && !unset {
			settings[name] = s.Value
		}
	}
	if names := a.Settings[SyncNamesSetting]; names != "" {
		settings[SyncNamesSetting] = names
	} else if _, set := host.originalValue(SyncNamesSetting); set {
		// The original value must not apply again.
		settings[SyncNamesSetting] = ""
	}
	if dirs := a.Settings[SocketDirsSetting]; dirs != "" {
		settings[SocketDirsSetting] = dirs
	}
	if host.HasOwnCertificate() {
		for _, name := range []string{"ssl_cert_file", "ssl_key_file"} {
			settings[name] = host.Certificate
		}
	}
	return settings
}

// withAssigned returns the running settings, plus the assigned ones that are hidden by a role or database setting.
func withAssigned(running []pg.RunningSetting, a state.Assignment) []pg.RunningSetting {
	all := slices.Clone(running)
	for name, value := range a.Settings {
		if name == pg.OutputPluginsSetting {
			continue // if it is not among the running settings, the server lacks it
		}
		if !slices.ContainsFunc(running, func(s pg.RunningSetting) bool { return strings.EqualFold(s.Name, name) }) {
			all = append(all, pg.RunningSetting{Name: name, Value: value, Configured: true})
		}
	}
	return all
}

// HasOwnCertificate reports whether the server uses ramd's certificate, and so needs a copy.
func (h ReleasedHost) HasOwnCertificate() bool {
	return slices.ContainsFunc(h.Running, func(s pg.RunningSetting) bool {
		return s.Name == "ssl_cert_file" && s.Value == h.OwnCertificate
	})
}

func (h ReleasedHost) originalValue(name string) (value string, set bool) {
	if h.Original == nil {
		return "", false
	}
	value, set = h.Original.Values[name]
	return value, set
}

// releasedAccess returns the texts of pg_hba.conf and pg_ident.conf. Clients authenticate as before, and standbys
// authenticate as state.StandbyRole. The original file of an adopted server is restored if it has exactly the spec's
// lines. Otherwise the assigned lines stay, without those for ram's own roles.
func releasedAccess(a state.Assignment, c *spec.Cluster, host ReleasedHost) (hbaText, ident string) {
	lines := slices.DeleteFunc(HBAWithStandbyRole(a.HBA), func(line string) bool { return !hbaNames(line, state.StandbyRole) })
	if c.ReleaseTo == spec.ReleaseToPatroni {
		lines = hbaForPatroni(lines)
	}
	hbaText = releasedRole + joinLines(lines) + "\n"
	ident = joinLines(a.Ident)
	if host.Original != nil && hasLines(host.Original.Ident, c.Postgres.Ident) {
		ident = host.Original.Ident
	}
	if host.Original != nil && hasLines(host.Original.HBA, c.Postgres.HBA) {
		return hbaText + host.Original.HBA, ident
	}
	peer := "local all " + a.Release().Superuser + " peer"
	if host.SystemUser != a.Release().Superuser {
		peer += " map=" + peerMap
		ident = peerMap + " \"" + host.SystemUser + "\" " + a.Release().Superuser + "\n" + ident
	}
	rest := slices.DeleteFunc(slices.Clone(a.HBA), func(line string) bool {
		return strings.Contains(line, "map="+hba.IdentMap) || hbaNames(line, append(OwnRoles(), state.StandbyRole)...)
	})
	return hbaText + peer + "\n" + joinLines(rest), ident
}

// hasLines reports whether a file consists of exactly the given lines, apart from comments and spacing.
func hasLines(text string, lines []string) bool {
	var have []string
	for line := range strings.Lines(text) {
		if r := normalRule(hba.WithoutComment(line)); r != "" {
			have = append(have, r)
		}
	}
	return slices.EqualFunc(have, lines, func(have, line string) bool { return have == normalRule(line) })
}

// hbaNames reports whether a line of pg_hba.conf names one of the roles.
func hbaNames(line string, roles ...string) bool {
	fields := strings.Fields(line)
	return len(fields) > 2 &&
		slices.ContainsFunc(strings.Split(fields[2], ","), func(role string) bool { return slices.Contains(roles, role) })
}

// HBAWithStandbyRole returns lines, preceded by rules that admit state.StandbyRole from the same addresses as
// state.ReplicationRole.
func HBAWithStandbyRole(lines []string) []string {
	var added []string
	for _, line := range lines {
		if fields := strings.Fields(line); len(fields) > 3 && fields[2] == state.ReplicationRole && strings.HasPrefix(fields[0], "host") {
			fields[2] = state.StandbyRole
			if line := strings.Join(fields, " "); !slices.Contains(lines, line) {
				added = append(added, line)
			}
		}
	}
	return append(added, lines...)
}
