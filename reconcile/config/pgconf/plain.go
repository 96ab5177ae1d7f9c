package pgconf

import (
	"net/netip"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// TextSearchSetting is the one of the plain defaults that changes the results of queries.
const TextSearchSetting = "default_text_search_config"

// SetPlainDefaults adds the plain defaults that settings lack; see state.Record.PlainDefaults. They are the values that
// initdb writes to postgresql.conf, which ram replaces, and the log prefix of Debian's packages.
func SetPlainDefaults(settings map[string]string, postgres spec.Postgres) {
	defaults := map[string]string{
		pg.PlainDefaultsSetting: "on",
		TextSearchSetting:       "pg_catalog.english",
		"lc_messages":           pg.Locale, // the log stays in English
		"lc_monetary":           postgres.InitialLocale(),
		"lc_numeric":            postgres.InitialLocale(),
		"lc_time":               postgres.InitialLocale(),
		"log_line_prefix":       "%m [%p] %q%u@%d ",
	}
	if postgres.Version < 15 {
		defaults["shared_buffers"] = "128MB" // the built-in default of these versions is 8 MB
	}
	for name, value := range defaults {
		if _, chosen := settings[name]; !chosen {
			settings[name] = value
		}
	}
}

// PlainHBA returns the lines of pg_hba.conf that belong to the plain defaults. They admit a local pg_basebackup, whose
// connections the database "all" does not match. They follow those of HBAFor, so the spec's lines take precedence.
func PlainHBA() []string {
	return []string{
		"local replication " + pg.Superuser + " peer map=" + hba.IdentMap,
		"local replication all scram-sha-256",
	}
}

// WantsDefaultSocket reports whether a server gets a Unix socket in PostgreSQL's default directory, provided that no
// other server has it. That directory is only on the command line, and not in the configuration files.
func WantsDefaultSocket(a state.Assignment, host HostValues) bool {
	if _, named := namedSocketDirs(a, host); named || !a.HasPlainDefaults() {
		return false
	}
	// Addresses such as 127.0.0.11 let several servers of one machine use the default port, as in ramctrl dev. None of
	// them is the one that psql should reach without options, and that one could not start without its socket.
	address, err := netip.ParseAddr(a.Server.Host)
	isAlias := err == nil && address.IsLoopback() && !slices.Contains([]string{"127.0.0.1", "::1"}, address.String())
	return !isAlias || a.Server.Port != spec.NewNode("", 0).Ports.Postgres
}

// KeepOldTimeouts sets the timeouts of ram 0.2 unless the spec has others. While a leader may still have that version,
// each change of the leader would otherwise reconfigure all servers.
func KeepOldTimeouts(settings map[string]string) {
	for name, value := range map[string]string{"tcp_user_timeout": "20000", senderTimeoutSetting: replicationTimeout} {
		if _, chosen := settings[name]; !chosen {
			settings[name] = value
		}
	}
}
