// Package grafanatest checks the dashboard. It is a module of its own, so that lockd does not depend on Grafana's SDK.
package grafanatest

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/grafana/grafana-foundation-sdk/go/cog"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	"github.com/grafana/grafana-foundation-sdk/go/stat"
	"github.com/grafana/grafana-foundation-sdk/go/table"
	"github.com/grafana/grafana-foundation-sdk/go/timeseries"
)

//lint:ignore SA1019 Grafana before version 12 cannot import the newer format.
type classicDashboard = dashboard.Dashboard

// The SDK accepts anything in a kind of panel or query that is not registered. checkSchema refuses those kinds.
func init() {
	cog.NewRuntime().RegisterPanelcfgVariant(stat.VariantConfig())
	cog.NewRuntime().RegisterPanelcfgVariant(table.VariantConfig())
	cog.NewRuntime().RegisterPanelcfgVariant(timeseries.VariantConfig())
	cog.NewRuntime().RegisterDataqueryVariant(prometheus.VariantConfig())
}

func readDashboard(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../deploy/grafana/lockd.json")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// panelsOf returns all panels except rows, including those inside collapsed rows.
func panelsOf(d *classicDashboard) (panels []dashboard.Panel) {
	for _, p := range d.Panels {
		if p.RowPanel != nil {
			panels = append(panels, p.RowPanel.Panels...)
		} else {
			panels = append(panels, *p.Panel)
		}
	}
	return panels
}

// realError returns nil for the empty list of errors with which the SDK reports success.
func realError(err error) error {
	if list, ok := errors.AsType[cog.BuildErrors](err); ok && len(list) == 0 {
		return nil
	}
	return err
}

// panelTree has the parts of panels that the SDK's strict decoder of a dashboard does not check strictly.
type panelTree struct {
	FieldConfig json.RawMessage
	Targets     []json.RawMessage
	Panels      []panelTree
}

func (p panelTree) check() error {
	err := realError(new(dashboard.FieldConfigSource).UnmarshalJSONStrict(p.FieldConfig))
	for _, target := range p.Targets {
		err = errors.Join(err, realError(new(prometheus.Dataquery).UnmarshalJSONStrict(target)))
	}
	for _, child := range p.Panels {
		err = errors.Join(err, child.check())
	}
	return err
}

// checkSchema decodes a dashboard. It refuses unknown fields, missing fields and wrong types.
func checkSchema(text string) (*classicDashboard, error) {
	if err := realError(new(classicDashboard).UnmarshalJSONStrict([]byte(text))); err != nil {
		return nil, err
	}
	var top panelTree
	if err := json.Unmarshal([]byte(text), &top); err != nil {
		return nil, err
	}
	if err := top.check(); err != nil {
		return nil, err
	}
	d := new(classicDashboard) // the strict decoder leaves out the panels
	if err := json.Unmarshal([]byte(text), d); err != nil {
		return nil, err
	}
	for _, p := range panelsOf(d) {
		if _, ok := cog.ConfigForPanelcfgVariant(p.Type); !ok {
			return nil, fmt.Errorf("no schema is registered for the panel type %q", p.Type)
		}
		for _, target := range p.Targets {
			if target.DataqueryType() != "prometheus" {
				return nil, fmt.Errorf("a query of %q is not for Prometheus", *p.Title)
			}
		}
	}
	return d, realError(d.Validate())
}

func loadDashboard(t *testing.T) *classicDashboard {
	t.Helper()
	d, err := checkSchema(readDashboard(t))
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestDashboardFitsTheSchema(t *testing.T) {
	ids := make(map[uint32]bool)
	for _, p := range panelsOf(loadDashboard(t)) {
		if ids[*p.Id] {
			t.Errorf("%q has the id of another panel", *p.Title)
		}
		ids[*p.Id] = true
	}
}

func TestSchemaCheckFindsMistakes(t *testing.T) {
	text := readDashboard(t)
	for _, c := range []struct{ name, right, wrong, want string }{
		{"unknown field", `"editable"`, `"editible"`, "editible"},
		{"wrong type", `"w": 4,`, `"w": "4",`, "gridPos.w"},
		{"out of range", `"w": 4,`, `"w": 25,`, "gridPos.w"},
		{"missing field", `"mode": "absolute",`, ``, "thresholds.mode"},
		{"field of a variable", `"includeAll"`, `"includeall"`, "includeall"},
		{"field of a query", `"legendFormat"`, `"legend"`, "legend"},
		{"in a collapsed row", `"title": "Owners"`, `"titel": "Owners"`, "titel"},
		{"option of a panel", `"type": "stat",`, `"type": "stat", "options": {"colour": 1},`, "colour"},
		{"type of a panel", `"type": "stat"`, `"type": "stats"`, "stats"},
	} {
		_, err := checkSchema(strings.Replace(text, c.right, c.wrong, 1))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want an error about %s", c.name, err, c.want)
		}
	}
}
