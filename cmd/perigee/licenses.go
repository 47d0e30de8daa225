package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/builder/release"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/cmd/perigee/dashboard"
	"github.com/perigee-edge/perigee/runtime/host/intl/cldr"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

const countryTableNotice = `IP Geolocation by DB-IP (https://db-ip.com). The table of countries is DB-IP's IP to Country Lite, reduced to
country codes by the ip-location-db project. It is licensed under the Creative Commons Attribution 4.0
International License (https://creativecommons.org/licenses/by/4.0/), and comes without warranties.
`

func newLicenses() *cobra.Command {
	return &cobra.Command{
		Use:     "licenses",
		Short:   "Print the licenses of the third-party software in this binary",
		Example: "  perigee licenses > THIRD_PARTY_NOTICES.txt",
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s\n%s\n%s\n%s\nThe locale data comes from the Unicode CLDR:\n\n%s\nThe Node.js compatibility modules include these npm packages:\n\n%s\nThe dashboard includes these npm packages:\n\n%s",
				release.Licenses, engine.Notices, engine.PythonNotices, countryTableNotice, cldr.License, source.Notices(), dashboard.Notices)
			return err
		},
	}
}
