package routine

import (
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// bounds are the routine values of a parameter, in PostgreSQL's notation. The zero value permits all.
type bounds struct {
	min, max string
	// special is a further value, which disables the parameter or selects a default; empty if there is none.
	special string
}

// tuning has the parameters that are routine to set within their bounds, and to remove. It applies to the cluster, a
// node, a role, a database, and a role in a database.
var tuning = map[string]bounds{
	// Memory and processes. The plan also compares the server's sizes with each host.
	"shared_buffers":                   {min: "16MB", max: "1TB"},
	"effective_cache_size":             {min: "64MB", max: "4TB"},
	"work_mem":                         {min: "1MB", max: "1GB"},
	"maintenance_work_mem":             {min: "16MB", max: "8GB"},
	"autovacuum_work_mem":              {min: "16MB", max: "4GB", special: "-1"},
	"temp_buffers":                     {min: "1MB", max: "1GB"},
	"temp_file_limit":                  {min: "1GB", max: "1TB"},
	"hash_mem_multiplier":              {min: "1", max: "8"},
	"max_connections":                  {min: "20", max: "2000"},
	"max_locks_per_transaction":        {min: "64", max: "4096"},
	"max_files_per_process":            {min: "256", max: "16384"},
	"max_worker_processes":             {min: "8", max: "256"},
	"max_parallel_workers":             {min: "0", max: "256"},
	"max_parallel_workers_per_gather":  {min: "0", max: "16"},
	"max_parallel_maintenance_workers": {min: "0", max: "16"},

	// Query planning and I/O.
	"random_page_cost":           {min: "1", max: "10"},
	"seq_page_cost":              {min: "0.5", max: "2"},
	"cpu_tuple_cost":             {min: "0.001", max: "0.1"},
	"default_statistics_target":  {min: "50", max: "2000"},
	"from_collapse_limit":        {min: "8", max: "20"},
	"join_collapse_limit":        {min: "8", max: "20"},
	"effective_io_concurrency":   {min: "0", max: "1000"},
	"maintenance_io_concurrency": {min: "0", max: "1000"},
	"jit":                        {},

	// WAL and checkpoints.
	"max_wal_size":                 {min: "256MB", max: "256GB"},
	"min_wal_size":                 {min: "32MB", max: "16GB"},
	"wal_buffers":                  {min: "1MB", max: "1GB", special: "-1"},
	"wal_compression":              {},
	"checkpoint_timeout":           {min: "1min", max: "1h"},
	"checkpoint_completion_target": {min: "0.5", max: "0.95"},
	"bgwriter_delay":               {min: "10ms", max: "1s"},
	"bgwriter_lru_maxpages":        {min: "50", max: "10000"},

	// Autovacuum. A value beyond these bounds can amount to turning it off.
	"autovacuum_max_workers":                {min: "2", max: "16"},
	"autovacuum_naptime":                    {min: "5s", max: "5min"},
	"autovacuum_vacuum_cost_delay":          {min: "0", max: "20ms"},
	"autovacuum_vacuum_cost_limit":          {min: "200", max: "10000", special: "-1"},
	"autovacuum_vacuum_scale_factor":        {min: "0.001", max: "0.4"},
	"autovacuum_vacuum_insert_scale_factor": {min: "0.001", max: "0.4"},
	"autovacuum_analyze_scale_factor":       {min: "0.001", max: "0.4"},
	"autovacuum_vacuum_threshold":           {min: "10", max: "100000"},
	"autovacuum_analyze_threshold":          {min: "10", max: "100000"},

	// Timeouts. A lower one is also an interruption, to which maintenance windows apply.
	"statement_timeout":                   {min: "30s", max: "1d", special: "0"},
	"transaction_timeout":                 {min: "1min", max: "1d", special: "0"},
	"idle_in_transaction_session_timeout": {min: "30s", max: "1d", special: "0"},
	"lock_timeout":                        {min: "1s", max: "1d", special: "0"},
	"deadlock_timeout":                    {min: "100ms", max: "10s"},

	// Diagnostics that do not log every statement.
	"log_min_duration_statement":  {min: "10ms", max: "1h", special: "-1"},
	"log_autovacuum_min_duration": {},
	"log_temp_files":              {},
	"log_checkpoints":             {},
	"log_lock_waits":              {},
	"track_io_timing":             {},
	"track_wal_io_timing":         {},
	"track_functions":             {},
}

func (b bounds) contain(s pg.Setting, value string) bool {
	isSpecial := b.special != "" && s.Equal(value, b.special)
	if b == (bounds{}) || isSpecial {
		return true
	}
	// A test checks that the bounds are numbers.
	low, _ := s.Number(b.min)
	high, _ := s.Number(b.max)
	number, err := s.Number(value)
	return err == nil && low <= number && number <= high
}

// tune adds an exception for each changed parameter of a block that is not tuning, and returns is.
func (r *review) tune(block string, was, is map[string]string) map[string]string {
	old, next := inLowerCase(was), inLowerCase(is)
	for _, name := range keysOfBoth(old, next) {
		setting, _ := pg.LookupSetting(name, r.after.Postgres.Version)
		previous, wasSet := old[name]
		value, isSet := next[name]
		limits, isTuning := tuning[name]
		isOfServer := block == "postgres" || strings.HasPrefix(block, "node.")
		if name == "work_mem" && !isOfServer {
			limits.max = "256MB" // the plan compares only the server's value with the host's memory
		}
		path := block + ".parameters." + name
		switch {
		case wasSet && isSet && setting.Equal(previous, value):
		case !isTuning:
			r.notRoutine("changes", path)
		case isSet && !limits.contain(setting, value):
			r.except("sets %s outside its routine range of %s to %s", path, limits.min, limits.max)
		}
	}
	return is
}

func inLowerCase(parameters map[string]string) map[string]string {
	lower := make(map[string]string, len(parameters))
	for name, value := range parameters {
		lower[strings.ToLower(name)] = value
	}
	return lower
}

// preferences returns those of the parameters that a new role or database may set freely, because it has no clients yet.
func preferences(parameters map[string]string) map[string]string {
	names := []string{
		"search_path", "timezone", "datestyle", "default_transaction_read_only", "default_transaction_isolation",
		"statement_timeout", "transaction_timeout", "lock_timeout", "idle_in_transaction_session_timeout",
		"idle_session_timeout",
	}
	chosen := inLowerCase(parameters)
	maps.DeleteFunc(chosen, func(name, _ string) bool { return !slices.Contains(names, name) })
	return chosen
}
