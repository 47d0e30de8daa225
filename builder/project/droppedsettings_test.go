package project

import "testing"

func TestSettingsThatWouldBeDroppedAreRefused(t *testing.T) {
	environment := serverlessProject("provider: {environment: '${ssm:/variables}'}", "", "")
	expectPacked(t, environment, "refused", "provider.environment is computed")
	packOrFail(t, environment.with(files{"perigee.toml": "env.MODE = 'live'"}))

	region := serverlessProject("provider: {region: '${ssm:/region}'}", "", "")
	expectPacked(t, region, "refused", "set AWS_REGION")
	packOrFail(t, region.with(files{"perigee.toml": "env.AWS_REGION = 'eu-west-1'"}))

	expectPacked(t, files{"index.js": worker, "perigee.toml": "env.DB = 'a'\nsql.main.binding = 'DB'"}, "refused", "env.DB is already defined")
}
