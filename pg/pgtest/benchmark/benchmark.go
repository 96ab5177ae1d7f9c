// Package benchmark compares programs that do the same work, such as ram and pgBackRest. It runs them alternately and
// measures whole processes, including their children. It is for tests only.
package benchmark

import (
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/backup"
)

// Candidate is one of the programs to compare.
type Candidate struct {
	Name string
	// Command returns the command to measure, which runs in a new process group. The preparation in Command is not
	// measured. dir is an empty directory; the files that the command adds to it count as stored.
	Command func(b *testing.B, dir string) *exec.Cmd
}

// Comparison describes the work that the candidates do.
type Comparison struct {
	// Size is the amount of data in bytes, before compression.
	Size int64
	// Reference is the name of the candidate whose rate is the baseline for the others. That candidate may be absent.
	Reference string
	// ServerCPU returns the CPU time that the server has used so far. It is nil if no server is involved.
	ServerCPU func(b *testing.B) time.Duration
}

// Rounds is the number of runs of each candidate, unless RAM_BENCH_RUNS is set.
const Rounds = 3

// measurement is the result of one run.
type measurement struct {
	seconds, cpu, serverCPU float64
	peak, stored            float64 // MB
}

// Run runs all candidates once in each round, in rotating order, and reports the medians. Rates are compared within a
// round, because other programs use the machine too. RAM_BENCH_ONLY is a regular expression for the names of the
// candidates to run.
func (c Comparison) Run(b *testing.B, candidates []Candidate) {
	b.Helper()
	only, err := regexp.Compile(os.Getenv("RAM_BENCH_ONLY"))
	if err != nil {
		b.Fatal(err)
	}
	candidates = slices.DeleteFunc(candidates, func(c Candidate) bool { return !only.MatchString(c.Name) })
	results := make(map[string][]measurement)
	for round := range IntFromEnv("RAM_BENCH_RUNS", Rounds) {
		for n := range candidates {
			next := candidates[(round+n)%len(candidates)]
			results[next.Name] = append(results[next.Name], c.measure(b, next))
		}
	}
	for _, candidate := range candidates {
		b.Run(candidate.Name, func(b *testing.B) { c.report(b, results[candidate.Name], results[c.Reference]) })
	}
}

func (c Comparison) report(b *testing.B, results, reference []measurement) {
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(c.Size)/1e6/median(results, func(_ int, m measurement) float64 { return m.seconds }), "MB/s")
	b.ReportMetric(median(results, func(_ int, m measurement) float64 { return m.cpu }), "cpu-s")
	if c.ServerCPU != nil {
		b.ReportMetric(median(results, func(_ int, m measurement) float64 { return m.serverCPU }), "server-cpu-s")
	}
	b.ReportMetric(median(results, func(_ int, m measurement) float64 { return m.peak }), "peak-MB")
	b.ReportMetric(median(results, func(_ int, m measurement) float64 { return m.stored }), "stored-MB")
	if len(reference) == len(results) {
		b.ReportMetric(median(results, func(n int, m measurement) float64 { return reference[n].seconds / m.seconds }), "times-"+c.Reference)
	}
}

func median(results []measurement, value func(n int, m measurement) float64) float64 {
	values := make([]float64, len(results))
	for n, m := range results {
		values[n] = value(n, m)
	}
	slices.Sort(values)
	return values[len(values)/2]
}

func (c Comparison) measure(b *testing.B, candidate Candidate) measurement {
	b.Helper()
	dir := TempDir(b)
	defer os.RemoveAll(dir)
	cmd := candidate.Command(b, dir)
	before := DirSize(dir)
	var output bytes.Buffer
	if cmd.Stdout == nil {
		cmd.Stdout = &output
	}
	cmd.Stderr = &output
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Setpgid = true
	var serverCPU time.Duration
	if c.ServerCPU != nil {
		serverCPU = -c.ServerCPU(b)
	}
	started := time.Now()
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	peak := watchMemory(cmd.Process.Pid)
	err := cmd.Wait()
	took := time.Since(started)
	sampled := peak()
	if err != nil {
		b.Fatalf("%s: %v\n%s", candidate.Name, err, &output)
	}
	if c.ServerCPU != nil {
		serverCPU += c.ServerCPU(b)
	}
	return measurement{
		seconds: took.Seconds(), serverCPU: serverCPU.Seconds(),
		cpu:  (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds(),
		peak: float64(sampled) / 1024, stored: float64(DirSize(dir)-before) / 1e6,
	}
}

// IntFromEnv returns a positive number from an environment variable, or a default.
func IntFromEnv(variable string, defaultValue int) int {
	if n, err := strconv.Atoi(os.Getenv(variable)); err == nil && n > 0 {
		return n
	}
	return defaultValue
}

// TempDir returns a new directory that PostgreSQL's user owns, and deletes it after the benchmark. The directory is in
// TMPDIR, or in the default directory for temporary files. That location should be on disk, because the disk is
// part of the measurement.
func TempDir(b *testing.B) string {
	b.Helper()
	dir, err := os.MkdirTemp("", "rambench")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		b.Fatal(err)
	}
	if account := Account(b); account != nil {
		if err := os.Chown(dir, int(account.Uid), int(account.Gid)); err != nil {
			b.Fatal(err)
		}
	}
	return dir
}

// Repository creates a repository in an empty directory.
func Repository(b *testing.B, dir, compression string) backup.Config {
	b.Helper()
	c := backup.Config{URL: "file://" + dir, Compression: compression}
	r, err := backup.Open(b.Context(), c)
	if err != nil {
		b.Fatal(err)
	}
	defer r.Close()
	if err := r.Claim(b.Context(), backup.Owner{ClusterID: "1", SystemID: 1}); err != nil {
		b.Fatal(err)
	}
	return c
}

// DirSize returns the size of all files below a directory. It ignores files that a running server deletes meanwhile.
func DirSize(dir string) (bytes int64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return nil
		}
		if info, err := entry.Info(); err == nil {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}
