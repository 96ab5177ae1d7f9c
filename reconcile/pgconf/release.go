package pgconf

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// ReleasedHost has what only the host knows of a server that ram releases.
type ReleasedHost struct {
	// Running are the settings of the server as long as it is ram's.
	Running []pg.RunningSetting
	// Former is set for a server that ram took over. Its own files count again.
	Former *FormerFiles
	// OwnCertificate is that of ramd, which the server loses, and Certificate a copy.
	OwnCertificate, Certificate string
	// Passfile has the password of state.StandbyRole.
	Passfile string
	// SystemUser is the system user that runs the server.
	SystemUser string
	Patroni    PatroniHost
}

// FormerFiles is the configuration that a server had before ram took it over.
type FormerFiles struct {
	// Values are those of its files, by the name of the setting. Numbers may lack their unit.
	Values map[string]string
	// Auto are those of its postgresql.auto.conf, which Values does not have.
	Auto map[string]string
	// HBA and Ident are the texts of pg_hba.conf and pg_ident.conf.
	HBA, Ident string
}

// ReleasedFiles is the configuration of a server that is no longer ram's.
type ReleasedFiles struct {
	// InForce has all settings of the server, in the form of a file.
	InForce string
	// Main is the text of postgresql.conf. It is empty if the server has a former one, which stays as it is.
	Main string
	// Auto is postgresql.auto.conf: what ALTER SYSTEM would have written.
	Auto       string
	HBA, Ident string
	// Patroni is the configuration with which Patroni takes the server over, and Base the postgresql.base.conf that belongs to it.
	// Both are empty if the server is not for Patroni.
	Patroni, Base string
}

const (
	releasedHeader = "The settings with which the server ran when ram released it."
	releasedRole   = "# The standbys of this server.\n"
	peerMap        = "superuser"
)

// ReleasedFilesFor returns the configuration of a server that ram releases. The server goes on with the settings that it has.
// Those that are not in its former files become those of ALTER SYSTEM.
func ReleasedFilesFor(a state.Assignment, c *spec.Cluster, host ReleasedHost) ReleasedFiles {
	auto, files := map[string]string{}, ReleasedFiles{}
	settings := releasedSettings(a, host)
	if a.Upstream != nil {
		// With PostgreSQL's default, commits could wait for 5 s after the restart of the primary.
		settings["wal_retrieve_retry_interval"] = "100ms"
	}
	files.InForce = pg.RenderConf(releasedHeader, settings)
	if host.Former == nil {
		if settings["logging_collector"] == "" { // its output went to a file of ramd
			settings["logging_collector"] = "on"
		}
		files.Main = pg.RenderConf(releasedHeader, settings)
		if c.ReleaseTo == spec.ReleaseToPatroni {
			files.addPatroni(a, c, host, settings)
		}
	} else {
		for name, value := range settings {
			if former, set := host.Former.Values[name]; !set || !sameValue(name, former, value, a.Server.Version) {
				auto[name] = value
			}
		}
		host.Former.giveBack(a, auto)
	}
	if a.Upstream != nil {
		info := pg.NodeConninfo(a.Upstream.Host, a.Upstream.Port, state.StandbyRole)
		info["application_name"], auto["primary_slot_name"] = ReleasedNames(c, a.Node)
		info["passfile"] = host.Passfile
		proveUpstream(info, a)
		if settings[syncSlotsSetting] == "on" {
			info["dbname"] = pg.Database
		}
		auto["primary_conninfo"] = info.String()
	}
	files.Auto = autoConf + pg.RenderConf("", auto)
	files.HBA, files.Ident = releasedAccess(a, c, host)
	return files
}

// giveBack adds to the settings of postgresql.auto.conf those former ones that a spec cannot have.
func (f *FormerFiles) giveBack(a state.Assignment, auto map[string]string) {
	for name, value := range f.Auto {
		if name == "cluster_name" || name == "restore_command" || archivesWAL(a) && strings.HasPrefix(name, "archive_") {
			auto[name] = value
		}
	}
	// With what a former recovery has left there, a standby would not follow the timelines that have begun since.
	if timeline, set := f.Values["recovery_target_timeline"]; set && timeline != "latest" {
		auto["recovery_target_timeline"] = "latest"
	}
}

// ReleasedNames returns the application_name of a standby that is no longer ram's, and the name of its replication slot. Patroni has
// its own names for them. With others, it would change both while commits wait for the standby.
func ReleasedNames(c *spec.Cluster, node string) (application, slot string) {
	if c.ReleaseTo == spec.ReleaseToPatroni {
		return node, pg.PatroniSlotName(node)
	}
	return pg.ReleasedName(node), pg.ReleasedName(node)
}

// proveUpstream keeps the TLS of a standby's connection. Certificates of ramd's are not renewed any more, and a standby that checked
// theirs would stop to replicate when they end. So the server proves by the password that the connection is to itself.
func proveUpstream(info pg.Conninfo, a state.Assignment) {
	switch {
	case a.TLS < state.TLSVerified:
	case a.TLSCAFile != "":
		info.VerifyServer(a.TLSCAFile)
	default:
		info["sslmode"], info["channel_binding"], info["gssencmode"] = "require", "require", "disable"
	}
}

// notReleased are settings that belong to ram, and those that follow from where the configuration files are.
var notReleased = append([]string{"cluster_name", "restore_command", "recovery_target_timeline", SocketDirsSetting, SyncNamesSetting, standbySlotsSetting}, notShown...)

func releasedSettings(a state.Assignment, host ReleasedHost) map[string]string {
	settings := map[string]string{}
	for _, s := range withAssigned(host.Running, a) {
		name := strings.ToLower(s.Name)
		_, inFormer := host.formerValue(name)
		ofRam := slices.Contains(notReleased, name) || strings.HasPrefix(name, "ram.") || archivesWAL(a) && strings.HasPrefix(name, "archive_")
		unset := s.Value == "" && strings.HasPrefix(name, "lc_") // the default, which no file may say
		if !ofRam && !unset && (s.Configured || inFormer) {
			settings[name] = s.Value
		}
	}
	if names := a.Settings[SyncNamesSetting]; names != "" {
		settings[SyncNamesSetting] = names
	} else if _, set := host.formerValue(SyncNamesSetting); set {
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

// withAssigned returns the settings of a server with those of its assignment that it does not show, because a role or a database has
// another value.
func withAssigned(running []pg.RunningSetting, a state.Assignment) []pg.RunningSetting {
	all := slices.Clone(running)
	for name, value := range a.Settings {
		if !slices.ContainsFunc(running, func(s pg.RunningSetting) bool { return strings.EqualFold(s.Name, name) }) {
			all = append(all, pg.RunningSetting{Name: name, Value: value, Configured: true})
		}
	}
	return all
}

// HasOwnCertificate reports whether the server has the certificate of ramd, so that it needs a copy.
func (h ReleasedHost) HasOwnCertificate() bool {
	return slices.ContainsFunc(h.Running, func(s pg.RunningSetting) bool { return s.Name == "ssl_cert_file" && s.Value == h.OwnCertificate })
}

func (h ReleasedHost) formerValue(name string) (value string, set bool) {
	if h.Former == nil {
		return "", false
	}
	value, set = h.Former.Values[name]
	return value, set
}

// releasedAccess returns the texts of pg_hba.conf and pg_ident.conf. Clients come in as before, and the standbys with their new role.
func releasedAccess(a state.Assignment, c *spec.Cluster, host ReleasedHost) (hba, ident string) {
	lines := slices.DeleteFunc(HBAWithStandbyRole(a.HBA), func(line string) bool { return !hbaNames(line, state.StandbyRole) })
	if c.ReleaseTo == spec.ReleaseToPatroni {
		lines = hbaForPatroni(lines)
	}
	hba = releasedRole + joinLines(lines) + "\n"
	ident = joinLines(a.Ident)
	if host.Former != nil && hasLines(host.Former.Ident, c.Postgres.Ident) {
		ident = host.Former.Ident
	}
	if host.Former != nil && hasLines(host.Former.HBA, c.Postgres.HBA) {
		return hba + host.Former.HBA, ident
	}
	peer := "local all " + a.Release.Superuser + " peer"
	if host.SystemUser != a.Release.Superuser {
		peer += " map=" + peerMap
		ident = peerMap + " \"" + host.SystemUser + "\" " + a.Release.Superuser + "\n" + ident
	}
	ofRam := []string{state.StandbyRole, state.ReplicationRole, pg.OwnSuperuser, pooling.LoginRole}
	rest := slices.DeleteFunc(slices.Clone(a.HBA), func(line string) bool {
		return strings.Contains(line, "map="+pg.IdentMap) || slices.ContainsFunc(ofRam, func(role string) bool { return hbaNames(line, role) })
	})
	return hba + peer + "\n" + joinLines(rest), ident
}

// hasLines reports whether a file has the given lines, and no others but comments.
func hasLines(text string, lines []string) bool {
	var have []string
	for line := range strings.Lines(text) {
		if fields := strings.Fields(pg.WithoutComment(line)); len(fields) > 0 {
			have = append(have, strings.Join(fields, " "))
		}
	}
	return slices.EqualFunc(have, lines, func(have, line string) bool { return have == strings.Join(strings.Fields(line), " ") })
}

// hbaNames reports whether a line of pg_hba.conf names a role.
func hbaNames(line, role string) bool {
	fields := strings.Fields(line)
	return len(fields) > 2 && slices.Contains(strings.Split(fields[2], ","), role)
}

// HBAWithStandbyRole returns lines of pg_hba.conf that let state.StandbyRole in from where state.ReplicationRole comes.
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
