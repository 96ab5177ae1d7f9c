package pg

import (
	"maps"
	"slices"
	"strings"
)

// SessionSettings returns the settings that ramd's own sessions rely on, for a major version. Every session of ramd
// passes them at connection time, so that they take precedence over the operator's configuration files, ALTER ROLE ...
// SET and ALTER DATABASE ... SET. Some of them require superuser privileges.
func SessionSettings(major int) map[string]string {
	settings := map[string]string{
		// ALTER ROLE ... SET role would drop the superuser's privileges.
		"role":        "none",
		"search_path": "pg_catalog",

		// Output formats and SQL syntax.
		"client_encoding":             "UTF8",
		"DateStyle":                   "ISO",
		"IntervalStyle":               "postgres",
		"bytea_output":                "hex",
		"extra_float_digits":          "1",
		"standard_conforming_strings": "on",
		"array_nulls":                 "on",
		"transform_null_equals":       "off",
		"quote_all_identifiers":       "off",
		"row_security":                "on",

		// A standby rejects serializable transactions.
		"default_transaction_isolation":  "read committed",
		"default_transaction_read_only":  "off",
		"default_transaction_deferrable": "off",
		// ramd's commits do not wait for a standby, which may not exist yet. If such a write is lost in a failover,
		// ramd repeats it.
		"synchronous_commit": "local",

		"statement_timeout":                   "0",
		"lock_timeout":                        "0",
		"idle_in_transaction_session_timeout": "0",
		"exit_on_error":                       "off",

		"jit":                             "off",
		"max_parallel_workers_per_gather": "0",
		// A missing or broken library would terminate the session.
		"local_preload_libraries":   "",
		"session_preload_libraries": "",

		// Statements that ramd repeats every second would fill the log.
		"log_statement":                 "none",
		"log_min_duration_statement":    "-1",
		"log_min_duration_sample":       "-1",
		"log_transaction_sample_rate":   "0",
		"log_duration":                  "off",
		"log_disconnections":            "off",
		"auto_explain.log_min_duration": "-1",
		// They would also lead the statistics of statements.
		"pg_stat_statements.track":   "none",
		"pg_stat_monitor.pgsm_track": "none",
	}
	if major >= 14 {
		settings["idle_session_timeout"] = "0"
	}
	if major >= 17 {
		settings["transaction_timeout"] = "0" // it would also terminate a session that waits for a checkpoint
		settings["event_triggers"] = "off"    // they can reject a login
	}
	return settings
}

// CommandLineOptions formats settings, sorted by name, as the value of libpq's options parameter.
func CommandLineOptions(settings map[string]string) string {
	escape := strings.NewReplacer(`\`, `\\`, " ", `\ `)
	var options []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		options = append(options, "-c "+name+"="+escape.Replace(settings[name]))
	}
	return strings.Join(options, " ")
}
