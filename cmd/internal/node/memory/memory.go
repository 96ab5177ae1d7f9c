// Package memory determines how much memory the host and its control groups can spare.
package memory

import (
	"errors"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
)

// Available is the memory that the page cache can use for the reads of this process.
type Available struct {
	// Spare is free, or caches pages that are not in active use. The kernel reclaims those first.
	Spare pg.Bytes
	// Total also includes the cached pages that are in active use.
	Total pg.Bytes
	// Limit is the size of the host's memory, or the lowest limit of a control group, however much of it is in use.
	Limit pg.Bytes
}

// controller names the files of a version of the memory controller.
//
// See https://docs.kernel.org/admin-guide/cgroup-v2.html#memory-interface-files.
type controller struct {
	name       string // in /proc/self/cgroup, and below /sys/fs/cgroup
	limits     []string
	usage      string
	statPrefix string // of the keys in memory.stat that include descendants
}

var controllers = []controller{
	{limits: []string{"memory.max", "memory.high"}, usage: "memory.current"},
	{name: "memory", limits: []string{"memory.limit_in_bytes"}, usage: "memory.usage_in_bytes", statPrefix: "total_"},
}

// Read returns the least memory that the host and the control groups of this process provide. root is the root
// directory. It returns an error if that has no /proc/meminfo.
func Read(root fs.FS) (Available, error) {
	kilobytes := readTable(root, "proc/meminfo")
	if len(kilobytes) == 0 {
		return Available{}, errors.New("cannot read /proc/meminfo")
	}
	m := Available{Spare: (kilobytes["MemFree:"] + kilobytes["Inactive(file):"]) << 10}
	m.Total = m.Spare + kilobytes["Active(file):"]<<10
	m.Limit = kilobytes["MemTotal:"] << 10
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // the kernel may have no control groups
	for line := range strings.Lines(string(groups)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		for _, c := range controllers {
			if len(fields) == 3 && slices.Contains(strings.Split(fields[1], ","), c.name) {
				m = c.restrict(m, root, path.Join("/", fields[2]))
			}
		}
	}
	return m, nil
}

// restrict applies the limits of a group and of its ancestors. In a container, only the root may be visible.
func (c controller) restrict(m Available, root fs.FS, group string) Available {
	dir := path.Join("sys/fs/cgroup", c.name, group)
	for _, name := range c.limits {
		limit, limited := readNumber(root, path.Join(dir, name))
		if !limited {
			continue
		}
		m.Limit = min(m.Limit, limit)
		usage, _ := readNumber(root, path.Join(dir, c.usage))
		stat := readTable(root, path.Join(dir, "memory.stat"))
		// Version 1 has nearly the highest integer for no limit, which must not overflow.
		free := min(max(limit-usage, 0), m.Total)
		spare := free + stat[c.statPrefix+"inactive_file"]
		m.Spare = min(m.Spare, spare)
		m.Total = min(m.Total, spare+stat[c.statPrefix+"active_file"])
	}
	if group == "/" {
		return m
	}
	return c.restrict(m, root, path.Dir(group))
}

// readNumber returns false if the file is missing or has no number, such as "max".
func readNumber(root fs.FS, name string) (pg.Bytes, bool) {
	text, _ := fs.ReadFile(root, name)
	n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return pg.Bytes(n), err == nil
}

// readTable reads a file whose lines begin with a key and a number. The result is empty if the file is missing.
func readTable(root fs.FS, name string) map[string]pg.Bytes {
	text, _ := fs.ReadFile(root, name)
	table := map[string]pg.Bytes{}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) >= 2 {
			n, _ := strconv.ParseInt(fields[1], 10, 64)
			table[fields[0]] = pg.Bytes(n)
		}
	}
	return table
}
