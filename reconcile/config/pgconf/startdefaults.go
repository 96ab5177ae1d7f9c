package pgconf

// StartDefaults has the built-in defaults of the settings that need a restart, if they are the same in every supported
// version and build. It omits HotStandbyMinimums, the settings that ramd always sets, and those that the server tunes.
// It must not be modified.
var StartDefaults = map[string]string{
	"archive_mode":                        "off",
	"autovacuum_freeze_max_age":           "200000000",
	"autovacuum_max_workers":              "3",
	"autovacuum_multixact_freeze_max_age": "400000000",
	"data_sync_retry":                     "off",
	"dynamic_shared_memory_type":          "posix",
	"huge_page_size":                      "0",
	"huge_pages":                          "try",
	"ignore_invalid_pages":                "off",
	"jit_provider":                        "llvmjit",
	"logging_collector":                   "off",
	"max_files_per_process":               "1000",
	"max_logical_replication_workers":     "4",
	"max_pred_locks_per_transaction":      "64",
	"min_dynamic_shared_memory":           "0",
	"old_snapshot_threshold":              "-1",
	"reserved_connections":                "0",
	"shared_memory_type":                  "mmap",
	"shared_preload_libraries":            "",
	"superuser_reserved_connections":      "3",
	"track_activity_query_size":           "1kB",
	"track_commit_timestamp":              "off",
	"unix_socket_group":                   "",
	"unix_socket_permissions":             "0777",
}

// IsStartDefault reports whether value is known to be the default of a setting that needs a restart. A server that runs
// without the setting needs no restart for that value.
func IsStartDefault(name, value string, major int) bool {
	if name == "shared_buffers" {
		return major >= 15 && sameValue(name, value, "128MB", major) // it was 8 MB before
	}
	byDefault, isKnown := StartDefaults[name]
	return isKnown && sameValue(name, value, byDefault, major)
}
