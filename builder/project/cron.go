package project

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/schedule"
)

// weekdayNumberPattern matches a day in the day-of-week field, but not a step.
var weekdayNumberPattern = regexp.MustCompile(`(^|[,-])[1-7]\b`)

// crontabFromQuartz converts a five-field expression of Cloudflare or AWS to a crontab expression. Both number the days of
// the week from Sunday = 1, whereas a crontab has Monday = 1.
func crontabFromQuartz(expression string) string {
	fields := strings.Fields(strings.ReplaceAll(expression, "?", "*"))
	if len(fields) == 5 {
		fields[4] = weekdayNumberPattern.ReplaceAllStringFunc(fields[4], func(day string) string {
			return day[:len(day)-1] + string(day[len(day)-1]-1)
		})
	}
	return strings.Join(fields, " ")
}

var (
	awsRatePattern = regexp.MustCompile(`^rate\(([1-9]\d{0,5}) (minute|hour|day)s?\)$`)
	awsCronPattern = regexp.MustCompile(`^cron\((.*) \*\)$`)
)

// crontabFromEventBridge converts rate(…) or cron(…) to a crontab expression.
func crontabFromEventBridge(expression string) (string, error) {
	if m := awsCronPattern.FindStringSubmatch(expression); m != nil {
		return crontabFromQuartz(m[1]), nil
	}
	if m := awsRatePattern.FindStringSubmatch(expression); m != nil {
		const hour, day = 60, 24 * 60
		count, _ := strconv.Atoi(m[1]) // the pattern admits only digits
		switch minutes := count * map[string]int{"minute": 1, "hour": hour, "day": day}[m[2]]; {
		case minutes == 7*day:
			return "0 0 * * 0", nil
		case minutes == day:
			return "0 0 * * *", nil
		case minutes%hour == 0 && day%minutes == 0:
			return fmt.Sprintf("0 */%d * * *", minutes/hour), nil
		case hour%minutes == 0:
			return fmt.Sprintf("*/%d * * * *", minutes), nil
		}
	}
	return "", errors.New("expected cron(…) with * as its year, or a rate(…) that divides an hour or a day")
}

func checkCron(t perigee.Trigger) error {
	_, err := schedule.Parse(&t)
	return err
}
