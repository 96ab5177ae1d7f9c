package stores

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/s3server"
)

const lockedName = "locked"

// lockedBucket is a bucket with Object Lock.
type lockedBucket struct {
	address string
	client  *s3.Client
}

func startLockedBucket(t *testing.T, start func(*testing.T, string) string) lockedBucket {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test")
	}
	s3server.Setenv(t)
	b := lockedBucket{address: start(t, "")}
	b.client = s3Client(b.address)
	_, err := b.client.CreateBucket(t.Context(),
		&s3.CreateBucketInput{Bucket: new(lockedName), ObjectLockEnabledForBucket: new(true)})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestObjectLock(t *testing.T) {
	b := startLockedBucket(t, startMinIO)
	t.Run("the host check finds a bucket without locks", b.testCheck)
	t.Run("objects are locked when written, and their locks are extended", b.testLocks)
	t.Run("a repository is read as of an earlier time", b.testAsOf)
	t.Run("a cluster is restored after everything was deleted", b.testRestore)
}

// SeaweedFS changes the modification time of a version when its lock is extended.
func TestAsOfOnSeaweedFS(t *testing.T) { startLockedBucket(t, startSeaweedFS).testAsOf(t) }

func (b lockedBucket) url(prefix string) string {
	return fmt.Sprintf(s3URL, lockedName+"/"+prefix, b.address)
}

func open(t *testing.T, c backup.Config) *backup.Repository {
	t.Helper()
	c.Compression = "none"
	r, err := backup.Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	return r
}

func (b lockedBucket) head(t *testing.T, key string) *s3.HeadObjectOutput {
	t.Helper()
	head, err := b.client.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: new(lockedName), Key: &key})
	if err != nil {
		t.Fatalf("%s: %v", key, err)
	}
	return head
}

// separatingTime returns a time that is after all earlier writes and before all later ones, even at a resolution of one
// second.
func separatingTime(t *testing.T) time.Time {
	at := time.Now().Truncate(time.Second).Add(time.Second)
	testenv.Await(t, func() error {
		if time.Since(at) <= time.Second {
			return fmt.Errorf("the clock has not passed %s", at)
		}
		return nil
	})
	return at
}

// wipe overwrites and deletes every object below a prefix. It also tries to delete each existing version, which must
// fail because the versions are locked.
func (b lockedBucket) wipe(t *testing.T, prefix string) {
	t.Helper()
	list, err := b.client.ListObjectVersions(t.Context(),
		&s3.ListObjectVersionsInput{Bucket: new(lockedName), Prefix: &prefix})
	if err != nil || len(list.Versions) == 0 || aws.ToBool(list.IsTruncated) {
		t.Fatalf("versions of %s: %+v, %v", prefix, list, err)
	}
	for _, v := range list.Versions {
		if _, err := b.client.DeleteObject(t.Context(),
			&s3.DeleteObjectInput{Bucket: new(lockedName), Key: v.Key, VersionId: v.VersionId}); err == nil {
			t.Errorf("a version of %s was not locked", *v.Key)
		}
		_, err := b.client.PutObject(t.Context(),
			&s3.PutObjectInput{Bucket: new(lockedName), Key: v.Key, Body: strings.NewReader("gone")})
		if err == nil {
			_, err = b.client.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: new(lockedName), Key: v.Key})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func (b lockedBucket) testCheck(t *testing.T) {
	lock := backup.ObjectLock{Days: 1}
	if err := open(t, backup.Config{URL: b.url("check"), Lock: lock}).CheckWritable(t.Context()); err != nil {
		t.Error(err)
	}
	plain := fmt.Sprintf(s3URL, bucket+"/check", b.address)
	wantError(t, "without locks", open(t, backup.Config{URL: plain, Lock: lock}).CheckWritable(t.Context()),
		backup.ErrUnavailable)
	err := open(t, backup.Config{URL: plain, StorageClass: "UNKNOWN"}).CheckWritable(t.Context())
	wantError(t, "an unknown storage class", err, backup.ErrUnavailable)
	if err := open(t, backup.Config{URL: plain, StorageClass: "UNKNOWN"}).RecheckWritable(t.Context(), "a"); err != nil {
		t.Errorf("the periodic test must not use the storage class: %v", err)
	}
}

func (b lockedBucket) testLocks(t *testing.T) {
	const days, reduced = 8, "REDUCED_REDUNDANCY"
	start := time.Now()
	r := open(t, backup.Config{URL: b.url("locks"), Lock: backup.ObjectLock{Compliance: true, Days: days}, StorageClass: reduced})
	if err := r.Claim(t.Context(), backup.Owner{ClusterID: "1", SystemID: 1}); err != nil {
		t.Fatal(err)
	}
	later, err := r.System(t.Context(), 2)
	if err != nil {
		t.Fatal(err)
	}
	commit(t, begin(t, r, "data/x/1.pack", sample(part+1), true))
	commit(t, begin(t, later, "wal/x", nil, true))
	check := func(from time.Time) {
		t.Helper()
		for key, class := range map[string]string{"ram.json": "", "data/x/1.pack.zst": reduced, "system-2/wal/x.zst": ""} {
			head := b.head(t, "locks/"+key)
			until := aws.ToTime(head.ObjectLockRetainUntilDate)
			if head.ObjectLockMode != "COMPLIANCE" || until.Before(from.AddDate(0, 0, days)) ||
				until.After(from.AddDate(0, 0, days+3)) ||
				string(head.StorageClass) != class {
				t.Errorf("%s has storage class %q, and a %s lock until %s", key, head.StorageClass,
					head.ObjectLockMode, until)
			}
		}
	}
	check(start)
	next := start.AddDate(0, 0, 5)
	for _, want := range []int{3, 0} {
		if n, err := later.ExtendLocks(t.Context(), next, func(int, int) {}); n != want || err != nil {
			t.Errorf("extended %d locks, want %d: %v", n, want, err)
		}
	}
	check(next)
	weaker := open(t, backup.Config{URL: b.url("locks"), Lock: backup.ObjectLock{Days: 1}})
	for _, at := range []time.Time{start, next.AddDate(0, 0, 20+days-1)} {
		if _, err := weaker.ExtendLocks(t.Context(), at, func(int, int) {}); err != nil {
			t.Errorf("after the lock was changed to a shorter one in governance mode: %v", err)
		}
	}
	check(next.AddDate(0, 0, 20))
}

func (b lockedBucket) testAsOf(t *testing.T) {
	r := open(t, backup.Config{URL: b.url("asof"), Lock: backup.ObjectLock{Days: 1}})
	commit(t, begin(t, r, "wal/replaced", []byte("first"), false))
	commit(t, begin(t, r, "wal/replaced", []byte("second"), false))
	if err := r.Delete(t.Context(), commit(t, begin(t, r, "wal/deleted", nil, false)).Object); err != nil {
		t.Fatal(err)
	}
	at := separatingTime(t)
	commit(t, begin(t, r, "wal/later", nil, false))
	if n, err := r.ExtendLocks(t.Context(), at.AddDate(0, 0, 5), func(int, int) {}); n != 2 || err != nil {
		t.Fatalf("extended %d locks, want 2: %v", n, err)
	}
	b.wipe(t, "asof/")
	past := open(t, backup.Config{URL: b.url("asof"), AsOf: at, Retry: backup.Retry{For: time.Minute}})
	wantContent(t, past, "wal/replaced", []byte("second"))
	if diff := cmp.Diff([]string{"wal/replaced"}, names(t, past, "")); diff != "" {
		t.Error(diff)
	}
	_, err := past.Read(t.Context(), "wal/later")
	wantError(t, "Read", err, backup.ErrNotFound)
	wantError(t, "Delete", past.Delete(t.Context(), "wal/replaced.zst"), backup.ErrReadOnly)
}

// testRestore follows the guide to object stores.
func (b lockedBucket) testRestore(t *testing.T) {
	spec := func(prefix, more string) string {
		return cluster.Spec{Nodes: []string{"a"}, Cluster: fmt.Sprintf(`replication { sync_standbys = 0 }
repository "main" {
  url = %q
  object_lock {
    mode = "compliance"
    days = 1
  }
}
archive { repository = "main" }
backup "nightly" {
  repository = "main"
  schedule   = "0 0 29 2 *"
  keep { last = 1 }
}
`, b.url(prefix)) + more}.String()
	}
	c := cluster.New(t, spec("cluster", ""))
	for name, value := range s3server.Env() {
		c.Setenv(name, value)
	}
	c.Start("a")
	c.Apply("")
	c.CtlOK("backup", "create") // it begins the period of the schedule, and so does not expire
	c.CtlOK("backup", "create")
	c.Exec("a", "CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id")
	c.CtlOK("backup", "create")
	c.Until("the second backup is pruned", func() bool {
		jobs := c.Jobs()
		last := jobs[len(jobs)-1]
		if last.Outcome == state.OutcomeFailed || last.Warning != "" {
			t.Fatalf("job %+v", last)
		}
		return last.Job.Kind == state.JobPrune && last.Outcome == state.OutcomeDone
	})
	c.Exec("a", "INSERT INTO orders VALUES (0)")
	if text := c.CtlOK("backup", "point", "archived", "-o", "json"); strings.Contains(text, "warning") {
		t.Fatal(text)
	}
	at := separatingTime(t)
	c.Exec("a", "DROP TABLE orders")
	b.wipe(t, "cluster/")
	if r := c.Ctl("backup", "list"); r.Code == 0 {
		t.Errorf("the emptied repository is listed: %s", r)
	}

	earlier := fmt.Sprintf("repository \"before\" {\n  url = %q\n  as_of = %q\n}\n", b.url("cluster"),
		at.Format(time.RFC3339))
	c.Apply(spec("replacement", earlier), "--allow-destroy")
	// The text after the table names a backup too, if the restorable period is shorter than a second.
	list := c.CtlOK("backup", "list", "--repository", "before")
	if table, _, _ := strings.Cut(list, "\nRestorable\n"); strings.Count(table, "Z-nightly") != 2 {
		t.Errorf("the earlier repository has:\n%s", list)
	}
	if r := c.Ctl("backup", "create", "--repository", "before"); r.Code == 0 || !strings.Contains(r.String(), "read-only") {
		t.Errorf("a backup into the earlier repository: %s", r)
	}
	c.CtlOK("backup", "verify", "--repository", "before")
	c.CtlOK("backup", "restore", "--repository", "before", "--auto-approve")
	c.AwaitConverged()
	if rows := c.Query("a", "SELECT count(*)::text FROM orders"); rows[0] != "1001" {
		t.Errorf("the restored table has %s rows, want 1001", rows[0])
	}
	c.CtlOK("backup", "create")
}
