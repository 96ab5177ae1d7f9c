package browser

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestPictures writes the pictures of the README to the directory RAM_PICTURES. The charts show real samples, so the
// cluster first runs under load for as long as their shortest range.
func TestPictures(t *testing.T) {
	dir := os.Getenv("RAM_PICTURES")
	if dir == "" {
		t.Skip("optional: make pictures runs it")
	}
	requireBrowser(t)
	s := newShop(t)
	t.Logf("meanwhile, you can view the cluster at https://%s/ with the token %s", s.Addr("a"), s.admin)
	start := time.Now()
	atMinute := func(minute float64) { time.Sleep(time.Until(start.Add(time.Duration(minute * float64(time.Minute))))) }

	s.BackUp()
	atMinute(2)
	s.CtlOK("backup", "verify", "latest")
	atMinute(3)
	s.set("log_min_duration_statement", `"500ms"`)
	s.change("Log statements that take more than 500 ms", "--author", "Ben Okafor <ben@example.org>")
	atMinute(5)
	s.driftOnce()
	s.BackUp()
	atMinute(7)
	s.CtlOK("switchover", "--to", "b", "--auto-approve")
	atMinute(9)
	s.CtlOK("backup", "point", "before-migration")
	s.ExecIn("b", shopDatabase, "DROP INDEX orders_by_customer")
	atMinute(11)
	s.BackUp()
	s.CtlOK("backup", "verify", "latest")
	atMinute(13)
	s.set("random_page_cost", "1.1")
	s.change("Tune the planner for SSDs")
	atMinute(15)

	u := newUser(t, s.Cluster)
	u.Use(Screen{Width: 1366, Height: 800})
	u.logIn("a", s.admin)
	u.awaitPrimary("b")
	save := func(name, path string, selector string, texts ...string) {
		u.Goto("https://" + s.Addr("a") + path)
		u.sees(selector, texts...)
		u.awaitLoaded()
		u.settle()
		u.SaveVisible(filepath.Join(dir, name))
	}
	save("page.png", "/?range=15m", "#verdict", "converged")
	s.ArchiveWAL()
	save("page-backups.png", "/backups?point=before-migration", "#command-open")
	_, end := s.blockSession("psql", "UPDATE customers SET name = 'Ada' WHERE id = 1",
		"UPDATE customers SET last_order = now() WHERE id = 1")
	defer end()
	save("page-activity.png", "/activity?range=15m", "#statements tbody tr", slowStatement)
	s.set("work_mem", `"32MB"`)
	s.set("max_connections", "200")
	s.propose("Allow more connections for the spring sale")
	save("page-changes.png", "/changes", "#waiting .diff")
}
