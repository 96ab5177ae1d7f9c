package objects

// roleSettings manages the parameters of roles in one database.
type roleSettings struct{}

// roleSetting is the row of pg_db_role_setting for one role in the database.
type roleSetting struct {
	Name     string
	Settings []string
}

func (r roleSetting) objectName() string { return r.Name }

func (roleSettings) observe(s *scope) []Query {
	return []Query{{Into: &s.have.RoleSettings, SQL: `SELECT rolname AS name, setconfig AS settings
		FROM pg_db_role_setting JOIN pg_roles r ON r.oid = setrole JOIN pg_database d ON d.oid = setdatabase
		WHERE datname = current_database() ORDER BY 1`}}
}

func (roleSettings) diff(s *scope) {
	known, path := map[string]bool{}, func(role string) string { return s.db.Path("role_settings", role) }
	for _, want := range s.db.RoleSettings {
		role := s.role(want.Name)
		have, _ := find(s.have.RoleSettings, role, "")
		known[role] = true
		target := "ROLE " + ident(role) + " IN DATABASE " + ident(s.name)
		s.diffSettings(PhaseContents, path(want.Name), target, want.Parameters, have.Settings)
	}
	listUndeclared(s.differ, s.have.RoleSettings, known, path)
}
