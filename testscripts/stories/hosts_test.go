package stories

import (
	"errors"
	"os"
	"slices"
	"strings"
)

func (s *story) node(args []string) {
	switch action, nodes := args[0], args[1:]; action {
	case "start":
		s.start(nodes)
	case "kill":
		s.cluster.KillTree(nodes...)
	default:
		s.ts.Fatalf("unknown action %q; use start or kill", action)
	}
}

func (s *story) start(args []string) {
	nodes, flags := args, []string(nil)
	if i := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }); i >= 0 {
		nodes, flags = args[:i], args[i:]
	}
	s.cluster.SetSpec(s.ts.ReadFile(specFile))
	for _, node := range nodes {
		s.cluster.StartWith(node, flags...)
	}
	if !s.formed {
		s.cluster.AwaitFormed()
		s.formed = true
	}
}

func (s *story) healthy([]string) {
	s.cluster.AwaitConverged()
	s.cluster.ResetExpectedRows() // a restore may have removed some; stories check their own rows
	s.cluster.CheckHealthy()
}

func (s *story) edit(args []string) {
	file, old, replacement := args[0], args[1], args[2]
	text := s.ts.ReadFile(file)
	if !strings.Contains(text, old) {
		s.ts.Fatalf("%s does not contain %q", file, old)
	}
	s.write(file, strings.ReplaceAll(text, old, replacement))
}

func (s *story) appendLine(args []string) {
	file, err := os.OpenFile(s.ts.MkAbs(args[0]), os.O_WRONLY|os.O_APPEND, 0)
	s.ts.Check(err)
	_, err = file.WriteString(args[1] + "\n")
	s.ts.Check(errors.Join(err, file.Close()))
}

// write overwrites a file in place, so that it keeps its owner.
func (s *story) write(file, text string) {
	s.ts.Check(os.WriteFile(s.ts.MkAbs(file), []byte(text), 0o644))
}

func (s *story) commit(args []string) {
	s.repo.Write(specFile, s.ts.ReadFile(specFile))
	s.ts.Setenv("COMMIT", s.repo.Commit(args[0]))
}
