package faults

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// application is a web application that stores a name in one transaction for each request. Except for Gitea, its code
// is in testdata/frameworks. Its database settings come only from the guide.
type application struct {
	// framework is the title of the application's section, and of its row, in the guide.
	framework string
	// table has the stored names, in the column "name".
	table string
	// migrate and serve are command lines. PORT stands for the port.
	migrate, serve []string
	env            []string

	// The test sets the other fields.
	host          *Host
	port          int
	dir, password string
}

// service returns the name of the application's role and database.
func (a *application) service() string { return strings.ToLower(a.framework) }

// installApplications returns the applications of the guide. It skips the test if one cannot be installed.
func installApplications(t *testing.T) []*application {
	dir, gitea := testenv.Provide(t, "frameworks"), testenv.Provide(t, "gitea")
	if gitea == "" {
		t.Skip("missing: Django and Gitea can be installed only with micromamba")
	}
	python, ruby, node := filepath.Join(dir, "python"), filepath.Join(dir, "ruby"), filepath.Join(dir, "node")
	java := filepath.Join(dir, "java")
	classes := fmt.Sprintf("CLASSPATH=%s/postgresql.jar:%[1]s/HikariCP.jar:%[1]s/slf4j-api.jar", filepath.Join(dir, "jars"))
	return []*application{
		{
			framework: "Django", table: "auth_group",
			migrate: []string{python, "manage.py", "migrate"}, serve: []string{python, "manage.py", "serve", "PORT"},
		},
		{
			framework: "Rails", table: "items", env: []string{"RAILS_ENV=production"},
			migrate: []string{ruby, "rails.rb", "db:migrate"},
			serve:   []string{ruby, "rails.rb", "server", "--binding", "127.0.0.1", "--port", "PORT"},
		},
		{
			framework: "Knex", table: "items", env: []string{"NODE_PATH=" + filepath.Join(dir, "node_modules")},
			migrate: []string{node, "app.js", "migrate"}, serve: []string{node, "app.js", "PORT"},
		},
		{
			framework: "JDBC", table: "items", env: []string{classes, "JDK_JAVA_OPTIONS=-XX:TieredStopAtLevel=1"},
			migrate: []string{java, "App.java", "migrate"}, serve: []string{java, "App.java", "PORT"},
		},
		{
			// An organization is a row of that table.
			framework: "Gitea", table: `"user"`, env: []string{"GITEA=" + gitea},
			migrate: []string{"sh", "migrate.sh"},
			serve:   []string{"sh", "-c", `exec "$GITEA" --work-path "$PWD" --config "$PWD/app.ini" web --port PORT`},
		},
	}
}

// frameworksGuide is the text of examples/guides/frameworks.md.
type frameworksGuide string

// configurationBlock matches a block of the guide. Its first line is a comment with the name of a file.
var configurationBlock = regexp.MustCompile("(?s)```\\w+\n(?:#|//) (\\S+)\n(.*?)```")

// files returns the configuration files in the section of a framework, by name.
func (g frameworksGuide) files(framework string) map[string]string {
	_, section, _ := strings.Cut(string(g), "\n## "+framework+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	files := map[string]string{}
	for _, block := range configurationBlock.FindAllStringSubmatch(section, -1) {
		files[block[1]] = block[2]
	}
	return files
}

// errorOf returns the code span in a column of the framework's row in the guide's table.
func (g frameworksGuide) errorOf(t testing.TB, framework, column string) string {
	t.Helper()
	cells := func(first string) []string {
		return strings.Split(regexp.MustCompile(`(?m)^\| `+first+` \|.*`).FindString(string(g)), "|")
	}
	row := cells(framework)
	for i, title := range cells("framework") {
		if strings.TrimSpace(title) == column && i < len(row) && strings.Count(row[i], "`") == 2 {
			return strings.Split(row[i], "`")[1]
		}
	}
	t.Fatalf("the guide's table has no error of %s %s", framework, column)
	return ""
}

// configure writes the application to a new directory, with the guide's files. It replaces only the example's names.
func (a *application) configure(t testing.TB, guide frameworksGuide, dir, address, caFile string) {
	t.Helper()
	a.dir = filepath.Join(dir, a.service())
	if err := os.CopyFS(a.dir, os.DirFS(filepath.Join("testdata", "frameworks", a.service()))); err != nil {
		t.Fatal(err)
	}
	names := strings.NewReplacer(
		"10.0.0.10", address, "/etc/billing/ca.crt", caFile, "billing", a.service(), "= PASSWORD", "= "+a.password)
	for name, text := range guide.files(a.framework) {
		path := filepath.Join(a.dir, name)
		others, _ := os.ReadFile(path) // Gitea has its other settings in the same file
		cluster.WriteFile(t, path, string(others)+names.Replace(text))
	}
}

// command returns a command that runs in the application's directory, and writes to output.
func (a *application) command(ctx context.Context, line []string, output io.Writer) *exec.Cmd {
	cmd := exec.CommandContext(ctx, line[0])
	for _, arg := range line[1:] {
		cmd.Args = append(cmd.Args, strings.ReplaceAll(arg, "PORT", strconv.Itoa(a.port)))
	}
	cmd.Dir, cmd.Stdout, cmd.Stderr = a.dir, output, output
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + a.dir, "DB_PASSWORD=" + a.password}, a.env...)
	unit, _ := os.ReadFile(filepath.Join(a.dir, a.service()+".service")) // only Gitea has one
	for line := range strings.Lines(string(unit)) {
		if variable, ok := strings.CutPrefix(strings.TrimSpace(line), "Environment="); ok {
			cmd.Env = append(cmd.Env, variable)
		}
	}
	return cmd
}

// runMigrations returns the output of the migrations, and an error if they fail.
func (a *application) runMigrations(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*cluster.Timeout)
	defer cancel()
	var output bytes.Buffer
	cmd := a.command(ctx, a.migrate, &output)
	if err := a.host.Start(cmd); err != nil {
		return "", err
	}
	err := cmd.Wait()
	return output.String(), err
}

// start runs the application until the test ends, and never restarts it. A failed test prints the end of its log.
func (a *application) start(t *testing.T) {
	t.Helper()
	var log bytes.Buffer
	cmd := a.command(t.Context(), a.serve, &log)
	if err := a.host.Start(cmd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // the end of the context has killed it
		if t.Failed() {
			t.Logf("the log of %s ends with:\n%s", a.framework, log.Bytes()[max(0, log.Len()-4000):])
		}
	})
}

// stored is the outcome of a successful request.
const stored = "stored"

// store requests that the application stores a name. The channel receives stored, or else the application's error in
// the form of the guide's table. It is safe for concurrent use.
func (a *application) store(ctx context.Context, name string) <-chan string {
	outcome := make(chan string, 1)
	go func() {
		text, err := a.request(ctx, name)
		if err != nil {
			text = "no response: " + err.Error()
		}
		outcome <- text
	}()
	return outcome
}

func (a *application) request(ctx context.Context, name string) (string, error) {
	isGitea := a.framework == "Gitea"
	url, body := fmt.Sprintf("http://127.0.0.1:%d/items?name=%s", a.port, name), ""
	if isGitea {
		url = fmt.Sprintf("http://ops:password@127.0.0.1:%d/api/v1/orgs", a.port)
		body = fmt.Sprintf(`{"username": %q}`, name)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	request.Header.Set("Content-Type", "application/json")
	client := http.Client{Transport: &http.Transport{DialContext: a.host.Dial, DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusCreated {
		return stored, nil
	}
	if isGitea {
		return strconv.Itoa(response.StatusCode), nil
	}
	text, err := io.ReadAll(response.Body)
	return string(text), err
}
