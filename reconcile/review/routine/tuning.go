package routine

import (
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// A rule describes the routine values of a parameter, and how far one change may move its effective value. Values are
// in PostgreSQL's notation. The zero rule permits everything.
type rule struct {
	// min and max are the bounds of a number. Both are empty for a parameter without bounds.
	min, max string
	// others are further values, which are routine although they are not within the bounds.
	others []string

	kind kind
	// byDefault is PostgreSQL's default, if kind needs it.
	byDefault string
	// unlimited is the value that disables a limit; empty if there is none.
	unlimited string
	// fallback is the parameter whose value applies if this one is -1; empty if there is none.
	fallback string
}

// kind is the way in which a workload depends on the present value of a parameter.
type kind int

const (
	// preference may move anywhere within its bounds.
	preference kind = iota
	// allowance may be at most halved, because work gets slower or ends earlier with less.
	allowance
	// delay may be at most doubled, because work is postponed with more.
	delay
	// capacity may not be lowered. Statements fail with less, and ram cannot observe how much they need.
	capacity
)

func within(low, high string, others ...string) rule {
	return rule{min: low, max: high, others: others}
}

func (r rule) as(k kind, byDefault string) rule {
	r.kind = k
	r.byDefault = byDefault
	return r
}

func timeout(shortest string) rule {
	return rule{min: shortest, max: "1d", others: []string{"0"}, kind: allowance, byDefault: "0", unlimited: "0"}
}

// tuning has the parameters that are routine to set and to remove. It applies to the cluster, a node, a role, a database,
// and a role in a database.
var tuning = map[string]rule{
	// Memory and processes. The plan also compares the server's sizes with each host, and max_connections with the
	// recent sessions.
	"shared_buffers":       within("16MB", "1TB").as(allowance, "128MB"),
	"effective_cache_size": within("64MB", "4TB").as(allowance, "4GB"),
	"work_mem":             within("1MB", "1GB").as(allowance, "4MB"),
	"maintenance_work_mem": within("16MB", "8GB").as(allowance, "64MB"),
	"autovacuum_work_mem": {
		min: "16MB", max: "4GB", others: []string{"-1"}, kind: allowance, byDefault: "-1", fallback: "maintenance_work_mem",
	},
	"temp_file_limit":                  {min: "1GB", max: "1TB", kind: capacity, byDefault: "-1", unlimited: "-1"},
	"temp_buffers":                     within("1MB", "1GB").as(allowance, "8MB"),
	"hash_mem_multiplier":              within("1", "8").as(allowance, "2"),
	"max_connections":                  within("20", "2000").as(allowance, "100"),
	"max_locks_per_transaction":        within("64", "4096").as(capacity, "64"),
	"max_files_per_process":            within("256", "16384").as(allowance, "1000"),
	"max_worker_processes":             within("8", "256").as(capacity, "8"),
	"max_parallel_workers":             within("0", "256").as(allowance, "8"),
	"max_parallel_workers_per_gather":  within("0", "16").as(allowance, "2"),
	"max_parallel_maintenance_workers": within("0", "16").as(allowance, "2"),

	// Query planning and I/O.
	"default_statistics_target":  within("50", "2000").as(allowance, "100"),
	"random_page_cost":           within("1", "10"),
	"seq_page_cost":              within("0.5", "2"),
	"cpu_tuple_cost":             within("0.001", "0.1"),
	"from_collapse_limit":        within("8", "20"),
	"join_collapse_limit":        within("8", "20"),
	"effective_io_concurrency":   within("0", "1000"),
	"maintenance_io_concurrency": within("0", "1000"),
	"jit":                        {},

	// WAL and checkpoints.
	"max_wal_size":                 within("256MB", "256GB").as(allowance, "1GB"),
	"checkpoint_timeout":           within("1min", "1h").as(allowance, "5min"),
	"min_wal_size":                 within("32MB", "16GB"),
	"wal_buffers":                  within("1MB", "1GB", "-1"),
	"wal_compression":              {},
	"checkpoint_completion_target": within("0.5", "0.95"),
	"bgwriter_delay":               within("10ms", "1s"),
	"bgwriter_lru_maxpages":        within("50", "10000"),

	// Autovacuum. A value beyond these bounds can amount to turning it off.
	"autovacuum_vacuum_cost_limit": {
		min: "200", max: "10000", others: []string{"-1"}, kind: allowance, byDefault: "-1", fallback: "vacuum_cost_limit",
	},
	"vacuum_cost_limit":                     within("200", "10000").as(allowance, "200"),
	"autovacuum_max_workers":                within("2", "16").as(allowance, "3"),
	"autovacuum_naptime":                    within("5s", "5min").as(delay, "1min"),
	"autovacuum_vacuum_cost_delay":          within("0", "20ms").as(delay, "2ms"),
	"autovacuum_vacuum_scale_factor":        within("0.001", "0.4").as(delay, "0.2"),
	"autovacuum_vacuum_insert_scale_factor": within("0.001", "0.4").as(delay, "0.2"),
	"autovacuum_analyze_scale_factor":       within("0.001", "0.4").as(delay, "0.1"),
	"autovacuum_vacuum_threshold":           within("10", "100000"),
	"autovacuum_analyze_threshold":          within("10", "100000"),

	// Timeouts. A lower one is also an interruption, to which maintenance windows apply.
	"statement_timeout":                   timeout("30s"),
	"transaction_timeout":                 timeout("1min"),
	"idle_in_transaction_session_timeout": timeout("30s"),
	"lock_timeout":                        timeout("1s"),
	"deadlock_timeout":                    within("100ms", "10s"),

	// The content of the log, and statistics. The settings for the log's files are not routine, because they create and
	// overwrite files on the hosts. Neither is a log_min_messages that hides the errors which ramd reads from the log.
	"log_min_messages":                  {others: []string{"info", "notice", "warning", "error"}},
	"log_autoanalyze_min_duration":      {},
	"log_autovacuum_min_duration":       {},
	"log_checkpoints":                   {},
	"log_connections":                   {},
	"log_disconnections":                {},
	"log_duration":                      {},
	"log_error_verbosity":               {},
	"log_line_prefix":                   {},
	"log_lock_failures":                 {},
	"log_lock_waits":                    {},
	"log_min_duration_sample":           {},
	"log_min_duration_statement":        {},
	"log_min_error_statement":           {},
	"log_parameter_max_length":          {},
	"log_parameter_max_length_on_error": {},
	"log_recovery_conflict_waits":       {},
	"log_replication_commands":          {},
	"log_rotation_age":                  {},
	"log_rotation_size":                 {},
	"log_startup_progress_interval":     {},
	"log_statement":                     {},
	"log_statement_sample_rate":         {},
	"log_temp_files":                    {},
	"log_timezone":                      {},
	"log_transaction_sample_rate":       {},
	"auto_explain.log_min_duration":     {},
	"track_cost_delay_timing":           {},
	"track_functions":                   {},
	"track_io_timing":                   {},
	"track_wal_io_timing":               {},
}

// defaultOf returns PostgreSQL's default for a parameter of tuning. It is empty for a preference.
func defaultOf(name string, major int) string {
	if name == "max_locks_per_transaction" && major >= 19 {
		return "128"
	}
	if name == "hash_mem_multiplier" && major < 15 {
		return "1"
	}
	return tuning[name].byDefault
}

// permits reports whether a value is routine by itself.
func (r rule) permits(s pg.Setting, value string) bool {
	if r.min == "" && len(r.others) == 0 {
		return true
	}
	if slices.ContainsFunc(r.others, func(other string) bool { return s.Equal(value, other) }) {
		return true
	}
	if r.min == "" {
		return false
	}
	// A test checks that the bounds are numbers.
	low, _ := s.Number(r.min)
	high, _ := s.Number(r.max)
	number, err := s.Number(value)
	return err == nil && low <= number && number <= high
}

// describeValues returns the routine values in words.
func (r rule) describeValues() string {
	if r.min == "" {
		return strings.Join(r.others, ", ")
	}
	return r.min + " to " + r.max
}

// tune adds an exception for each changed parameter of a block that is not tuning, and returns is. It judges the written
// values, and judgeEffectiveValues how they change what sessions get.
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
		path := parameterPath(block, name)
		switch {
		case wasSet && isSet && setting.Equal(previous, value):
		case !isTuning:
			r.notRoutine("changes", path)
		case isSet && !limits.permits(setting, value):
			r.except("sets %s outside its routine range of %s", path, limits.describeValues())
		}
	}
	return is
}

func parameterPath(block, name string) string { return block + ".parameters." + name }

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
