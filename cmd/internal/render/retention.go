package render

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
)

// Retention formats a table of backups with the reasons why they are kept. The repository is shown if there are several.
func Retention(list []api.RetainedBackup, style Style) string {
	type backup = api.RetainedBackup
	columns := []column[backup]{
		{title: "ID", cell: func(b backup) cell { return plain(b.ID) }},
		{title: "RESTORES TO", cell: func(b backup) cell {
			switch {
			case len(b.Reasons) == 0:
				return plain("-")
			case b.Standalone:
				return plain("its end")
			}
			return plain("a point in time")
		}},
		{title: "KEPT BY", cell: func(b backup) cell {
			if len(b.Reasons) == 0 {
				return cell{text: "nothing: DELETE", ink: red}
			}
			return plain(strings.Join(b.Reasons, ", "))
		}},
	}
	if slices.ContainsFunc(list, func(b backup) bool { return b.Repository != list[0].Repository }) {
		repository := column[backup]{title: "REPOSITORY", cell: func(b backup) cell { return plain(b.Repository) }}
		columns = slices.Insert(columns, 0, repository)
	}
	return table[backup]{style: style, columns: columns}.format(list)
}
