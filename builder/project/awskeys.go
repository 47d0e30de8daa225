package project

import (
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// This file lists the keys of SAM templates and of serverless.yml. A key that keeps requests from a handler is rejected,
// because the handler would be exposed without it. Other keys that are not listed get a warning.

const (
	restrictsAccess strict.Rejected = "is not supported, and the handler would be public without it: check credentials in the handler and remove the key"
	changesEvents   strict.Rejected = "is not supported: move its logic into the handler"
	conditional     strict.Rejected = "is not supported, because AWS decides during a deploy whether the resource exists: remove the key, or the resource if it must not be deployed"
	undecidedEvent  strict.Rejected = "is decided during a deploy to AWS, and may turn the event off: write true or false, or ENABLED or DISABLED for State"
	computedTable   strict.Rejected = "is computed during a deploy to AWS, and may restrict access: write its keys into this file"

	noCORS       strict.Ignored = "answer OPTIONS requests and set CORS headers in the handler"
	noValidation strict.Ignored = "validate requests in the handler"
	noRole       strict.Ignored = "there is no execution role, so pass AWS credentials as secrets"
	noStages     strict.Ignored = "events have the stage $default and no stage variables"
	noResources  strict.Ignored = "no AWS resources are created"
	noThrottling strict.Ignored = "use [limits] in perigee.toml"
	noDomain     strict.Ignored = "use [[route]] in perigee.toml"
)

// unless accepts a key that has one of the values, and otherwise applies a rule.
func unless(rule strict.Rule, values ...string) strict.Choice {
	return func(value any) strict.Rule {
		if slices.Contains(values, yamlValue{value}.text()) {
			return strict.Accepted
		}
		return rule
	}
}

// literal applies a rule to a table that is written out. An expression in its place could hide any key.
func literal(rule strict.Rule) strict.Choice {
	return func(value any) strict.Rule {
		if (yamlValue{value}).isComputed() {
			return computedTable
		}
		return rule
	}
}

// eventSettings is the rule for an event with its own keys. A disabled event is not deployed.
func eventSettings(own strict.Table) strict.Choice {
	return func(value any) strict.Rule {
		if (yamlValue{value}).isDisabled() {
			return strict.Accepted
		}
		return gatewaySettings(own.With(strict.Table{
			"Enabled enabled State": unless(undecidedEvent, "true", "True", "ENABLED"),
		}))
	}
}

// gatewaySettings is the rule for an API, a function URL or an event with its own keys.
func gatewaySettings(own strict.Table) strict.Choice { return literal(gatewayKeys.With(own)) }

var publicEndpoint = unless(restrictsAccess, "REGIONAL", "EDGE", "regional", "edge")

// gatewayKeys decide which requests and events reach a handler, in the spellings of both formats.
var gatewayKeys = strict.Table{
	`Auth auth AuthType authType Authorizer authorizer AuthorizationType AuthorizerId ApiKeyRequired Private private
	Policy ResourcePolicy resourcePolicy DisableExecuteApiEndpoint disableDefaultEndpoint`: unless(restrictsAccess, "false", "NONE"),
	"endpointType": publicEndpoint,
	"EndpointConfiguration": strict.Choice(func(value any) strict.Rule {
		if _, isText := value.(string); isText {
			return publicEndpoint
		}
		return literal(strict.Table{"Type Types": publicEndpoint, "IpAddressType": strict.Accepted})
	}),
	"MutualTlsAuthentication": restrictsAccess,
	"Domain":                  literal(strict.Table{"MutualTlsAuthentication Policy": restrictsAccess, "EndpointConfiguration": publicEndpoint, "*": noDomain}),

	"FilterCriteria filterPatterns DefinitionBody DefinitionUri InputPath inputPath InputTransformer inputTransformer": changesEvents,
	"integration": unless(changesEvents, "lambda-proxy", "lambda_proxy", "LAMBDA_PROXY", "aws-proxy", "aws_proxy", "AWS_PROXY"),

	"Cors cors CorsConfiguration":                                 unless(noCORS, "false"),
	"Models RequestModel RequestParameters request":               noValidation,
	"MethodSettings RouteSettings DefaultRouteSettings usagePlan": noThrottling,
	"StageName Variables StageVariables stage":                    unless(noStages, "$default"),
	"Name name Description description Tags tags":                 strict.Accepted,
}

// reservedConcurrency is the rule for a limit on a function's instances. Zero turns the function off.
var reservedConcurrency = strict.Choice(func(value any) strict.Rule {
	if value == "0" {
		return strict.Rejected("is 0, so AWS never runs the function: remove the function or the key")
	}
	return noThrottling
})

// resource is the rule for a CloudFormation resource with the given properties.
func resource(properties strict.Rule) strict.Table {
	return strict.Table{
		"Type DependsOn Metadata DeletionPolicy UpdateReplacePolicy": strict.Accepted,
		"Condition":  conditional,
		"Properties": properties,
	}
}

// otherResource returns the rule for a resource that is not deployed, but may guard the functions. In serverless.yml, a
// resource without a type changes one that the framework generates.
func otherResource(value any) strict.Rule {
	switch kind := (yamlValue{value}).get("Type").text(); {
	case strings.HasSuffix(kind, "::WebACLAssociation"):
		return restrictsAccess
	case kind == "":
		return resource(gatewaySettings(nil))
	case strings.HasPrefix(kind, "AWS::ApiGateway"):
		return strict.Table{"Type DependsOn": strict.Accepted, "Properties": gatewaySettings(strict.Table{"*": noResources}), "*": noResources}
	case kind == "AWS::Logs::LogGroup" || kind == "AWS::Lambda::Permission":
		return strict.Accepted
	}
	return noResources
}

var samKeys = strict.Table{
	"AWSTemplateFormatVersion Description Metadata Parameters Mappings Conditions Rules Outputs": strict.Accepted,

	"Transform": unless(strict.Ignored("macros do not run"), "AWS::Serverless-2016-10-31", "AWS::LanguageExtensions"),
	"Globals":   literal(strict.Table{"Function": samFunctionKeys, "Api HttpApi": samAPIKeys}),
	"Resources": strict.Table{"*": strict.Choice(func(value any) strict.Rule {
		switch (yamlValue{value}).get("Type").text() {
		case samFunctionType:
			return resource(samFunctionKeys)
		case "AWS::Serverless::LayerVersion":
			return resource(strict.Accepted) // addLayer reports a layer that is left out
		case "AWS::Serverless::Api", "AWS::Serverless::HttpApi":
			return resource(samAPIKeys)
		}
		return otherResource(value)
	})},
}

var samAPIKeys = gatewaySettings(strict.Table{
	"AccessLogSetting AccessLogSettings AlwaysDeploy FailOnWarnings OpenApiVersion PropagateTags TracingEnabled": strict.Accepted,
})

var samFunctionKeys = literal(strict.Table{
	"Runtime CodeUri Handler Timeout MemorySize Layers PackageType ImageUri": strict.Accepted,
	`Architectures AutoPublishAlias Description FunctionName LoggingConfig PropagateTags ProvisionedConcurrencyConfig
	RuntimeManagementConfig SnapStart Tags Tracing VersionDescription`: strict.Accepted,

	"Environment":                  strict.Table{"Variables": strict.Accepted},
	"ImageConfig":                  literal(strict.Table{"Command EntryPoint WorkingDirectory": strict.Accepted}),
	"Policies Role":                noRole,
	"ReservedConcurrentExecutions": reservedConcurrency,
	"FunctionUrlConfig":            gatewaySettings(strict.Table{"InvokeMode": strict.Accepted}),
	"Events": literal(strict.Table{"*": strict.Choice(func(value any) strict.Rule {
		own, supported := samEventKeys[yamlValue{value}.get("Type").text()]
		if !supported {
			return strict.Accepted // addSAMFunction rejects the type
		}
		return resource(eventSettings(strict.Table{own: strict.Accepted}))
	})}),
})

// samEventKeys has the understood properties of each type of event.
var samEventKeys = map[string]string{
	"Api":        "Path Method RestApiId",
	"HttpApi":    "Path Method ApiId PayloadFormatVersion",
	"Schedule":   "Schedule Input",
	"ScheduleV2": "ScheduleExpression ScheduleExpressionTimezone Input",
	"SQS":        "Queue BatchSize FunctionResponseTypes",
}

var serverlessKeys = strict.Table{
	"service org app frameworkVersion configValidationMode deprecationNotificationMode disabledDeprecations licenseKey outputs": strict.Accepted,
	// These have an effect only through plugins and ${…} expressions, which are reported where they are used.
	"custom params stages useDotenv": strict.Accepted,

	"provider": gatewaySettings(serverlessSharedKeys.With(strict.Table{
		"deploymentBucket deploymentMethod ecr logs profile stackName stackTags versionFunctions lambdaHashingVersion": strict.Accepted,

		"region":     strict.Ignored("it concerns only the AWS SDKs, so use [placement] in perigee.toml to choose where the function runs"),
		"httpApi":    gatewaySettings(strict.Table{"payload metrics useProviderTags shouldStartNameWithService": strict.Accepted}),
		"apiGateway": gatewaySettings(strict.Table{"metrics shouldStartNameWithService": strict.Accepted}),
	})),
	"functions": strict.Table{"*": literal(serverlessSharedKeys.With(strict.Table{
		"handler image name description tags provisionedConcurrency snapStart disableLogs dependsOn versionFunction": strict.Accepted,

		"condition":           conditional,
		"reservedConcurrency": reservedConcurrency,
		"httpApi":             strict.Table{"payload": strict.Accepted},
		"url":                 gatewaySettings(strict.Table{"invokeMode": strict.Accepted}),
		"events": literal(strict.Table{
			"http httpApi": eventSettings(strict.Table{"method path": strict.Accepted}),
			"schedule":     eventSettings(strict.Table{"rate input timezone method": strict.Accepted}),
			"sqs": strict.Choice(func(value any) strict.Rule {
				if (yamlValue{value}).isComputed() {
					return strict.Accepted // the short form, which addQueue checks
				}
				return eventSettings(strict.Table{"arn batchSize functionResponseType": strict.Accepted})
			}),
			"*": strict.Accepted, // addServerlessEvent rejects the type
		}),
	}))},
	"resources": includable(strict.Table{
		"Resources extensions":           includable(strict.Table{"*": includable(strict.Choice(otherResource))}),
		"Conditions Description Outputs": strict.Accepted,
	}),
	"plugins": strict.Choice(func(value any) strict.Rule {
		if _, isTable := value.(map[string]any); isTable {
			return strict.Table{"modules": strict.Choice(serverlessPlugin), "localPath": strict.Accepted}
		}
		return serverlessPlugin(value)
	}),
}

// serverlessSharedKeys can be set for the provider and for each function.
var serverlessSharedKeys = strict.Table{
	"runtime timeout memorySize environment architecture logRetentionInDays tracing": strict.Accepted,
	"iam iamRoleStatements iamManagedPolicies role":                                  noRole,
}

// includable applies a rule to resources, unless they are included from another file.
func includable(rule strict.Rule) strict.Choice {
	return func(value any) strict.Rule {
		if (yamlValue{value}).isComputed() {
			return noResources // see includedResourceRestriction
		}
		return rule
	}
}

func serverlessPlugin(name any) strict.Rule {
	switch (yamlValue{name}).text() {
	case "serverless-offline", "serverless-prune-plugin", "serverless-python-requirements":
		return strict.Accepted
	case "serverless-basic-authentication", "serverless-associate-waf":
		return restrictsAccess
	case "serverless-plugin-ifelse", "serverless-plugin-conditional-functions":
		return conditional
	}
	return strict.Ignored("plugins do not run")
}
