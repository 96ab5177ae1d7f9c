package hostcheck

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/pgraft"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// tryPasswords checks that this node could set the declared passwords.
func (h *Result) tryPasswords(ck *Checker, c *spec.Cluster) {
	rec := ck.env.Record()
	// The restore of a backup must start even if the old key file is lost. The roles keep their passwords.
	restores := c.Bootstrap != nil && c.Bootstrap.Restore != nil && rec.SystemID == 0
	// A node that has just joined may not have the cluster state yet. The other nodes check with the same key.
	decrypts := !restores && rec.Secrets.PasswordKey != ""
	for _, r := range c.Roles {
		// The spec of the lost cluster is unknown, so an old value cannot be told from a new one.
		if restores && password.IsFor(strings.Fields(rec.Secrets.RetiredPasswordKeys), r.Password) {
			h.Warnings = append(h.Warnings, state.HostFinding{
				Object: "role " + r.Name, Attributes: []string{"password"},
				Text: "the password of role " + r.Name + " is encrypted for a retired key: replace it after the restore",
			})
		}
		// A password that is not in a file is encrypted in the spec, and can be checked only with the key.
		if !r.HasPassword() || r.PasswordFile == "" && !decrypts {
			continue
		}
		_, err := ck.objects.RolePassword(r)
		if err == nil {
			err = checkNotRetired(rec, r)
		}
		if err != nil {
			h.Add(fmt.Errorf("role %s: %w", r.Name, err), "role "+r.Name, "password", "password_file")
		}
	}
}

// checkNotRetired returns an error if a role would get a password that is encrypted for a retired key. A role that
// already has that password may keep it, so that a rotation blocks no other change of the spec.
func checkNotRetired(rec *state.Record, r spec.Role) error {
	isUnchanged := func(was spec.Role) bool { return was.Name == r.Name && was.HasPassword() && was.Password == r.Password }
	if rec.Spec != nil && slices.ContainsFunc(rec.Spec.Roles, isUnchanged) {
		return nil
	}
	if password.IsFor(strings.Fields(rec.Secrets.RetiredPasswordKeys), r.Password) {
		return errors.New("the password is encrypted for a key that this cluster has retired: " +
			"choose a new password, run ramctrl secrets encrypt against this cluster, and replace the value")
	}
	if next := rec.Rotation.Next; next != nil && password.IsFor(strings.Fields(next.RetiredPasswordKeys), r.Password) {
		return errors.New("the password is encrypted for a key that this cluster is retiring: wait for the end of the " +
			"rotation, run ramctrl secrets encrypt again, and replace the value")
	}
	return nil
}

// checkLocale returns an error if this host lacks a locale. An empty name needs none. The server validates lc_time like
// the locale of a database, and with -C it only prints the value, so it needs no data directory.
func checkLocale(ctx context.Context, locale string, programs program.Runner) error {
	if locale == "" {
		return nil
	}
	args := []string{"-C", "lc_time", "-c", "lc_time=" + locale, "-c", "config_file=" + os.DevNull, "-D", "/"}
	err := programs.Run(ctx, program.Command{Program: "postgres", Args: args})
	if err == nil {
		return nil
	}
	if strings.Contains(err.Error(), `invalid value for parameter "lc_time"`) {
		return fmt.Errorf("the locale %s is not installed: run the playbook, install Debian's package locales-all, "+
			"or correct the name", locale)
	}
	return fmt.Errorf("check the locale %s: %w", locale, err)
}

// tryExtensions checks that the declared extensions are installed on this host. A standby that lacks an extension would
// replicate normally, and fail only after its promotion.
func (h *Result) tryExtensions(ctx context.Context, c *spec.Cluster, n spec.Node, programs program.Runner) {
	var dirs []string
	for _, o := range c.Objects() {
		e, isExtension := o.Declaration.(spec.Extension)
		if !isExtension || o.Absent {
			continue
		}
		// The directories are looked up at the first extension, so a spec without extensions runs no program.
		if dirs == nil {
			dir, err := pgraft.Directory(ctx, programs)
			if err != nil {
				h.Add(err, o.Title)
				return
			}
			dirs = []string{dir}
			for more := range strings.SplitSeq(c.Parameter(n, "extension_control_path"), ":") {
				dirs = append(dirs, filepath.Join(more, "extension"))
			}
		}
		h.Add(findExtension(dirs, e), o.Title, "version", "ensure")
	}
}

// findExtension returns an error unless dirs contain the control file of an extension and a script for its version.
// Only the first directory with the control file counts. The version is not checked if the spec names none, or if that
// directory has no scripts of the extension.
func findExtension(dirs []string, e spec.Extension) error {
	for _, dir := range dirs {
		// An item of extension_control_path that is not absolute, such as $system, names no directory by itself.
		if _, err := os.Stat(filepath.Join(dir, e.Name+".control")); err != nil || !filepath.IsAbs(dir) {
			continue
		}
		entries, _ := os.ReadDir(dir)
		scripts := slices.DeleteFunc(entries, func(f os.DirEntry) bool { return !strings.HasPrefix(f.Name(), e.Name+"--") })
		hasVersion := func(f os.DirEntry) bool { return strings.HasSuffix(f.Name(), "--"+e.Version+".sql") }
		if e.Version != "" && len(scripts) > 0 && !slices.ContainsFunc(scripts, hasVersion) { // scripts can be elsewhere
			return fmt.Errorf("extension %s has no version %s: upgrade its package, or correct the version", e.Name, e.Version)
		}
		return nil
	}
	return fmt.Errorf("extension %s is not installed in %s: correct the name, or install its package on every node",
		e.Name, dirs[0])
}

// checkPlugins checks that the output plugins of the declared slots are installed on this host. A standby needs them
// for its copies of the slots.
func (h *Result) checkPlugins(ctx context.Context, c *spec.Cluster, n spec.Node, programs program.Runner) {
	if !slices.ContainsFunc(c.Slots, spec.Slot.Logical) {
		return
	}
	dirs, err := programs.Directories(ctx)
	if err != nil {
		return // ram does not require pg_config, and the creation of the slot reports a missing plugin too
	}
	if !program.HasLibrary("", dirs.Libraries, "pgoutput") {
		return // every installation has it, so this one was moved, and Debian's pg_config reports the original location
	}
	for _, slot := range c.Slots {
		if !slot.Logical() || program.HasLibrary(c.Parameter(n, "dynamic_library_path"), dirs.Libraries, slot.Plugin) {
			continue
		}
		missing := fmt.Errorf("the output plugin %s of slot %s is not installed in %s: install its package on every "+
			"node, or correct the name", slot.Plugin, slot.Name, dirs.Libraries)
		h.Add(missing, "slot "+slot.Name, "plugin")
	}
}
