import com.amazonaws.services.lambda.runtime.Context;
import com.amazonaws.services.lambda.runtime.RequestHandler;
import com.amazonaws.services.lambda.runtime.events.APIGatewayProxyRequestEvent;
import com.amazonaws.services.lambda.runtime.events.APIGatewayProxyResponseEvent;
import java.math.BigInteger;

/** Finds the next prime number: /primes/1000 */
public class Primes implements RequestHandler<APIGatewayProxyRequestEvent, APIGatewayProxyResponseEvent> {
    @Override
    public APIGatewayProxyResponseEvent handleRequest(APIGatewayProxyRequestEvent event, Context context) {
        var after = BigInteger.valueOf(Long.parseLong(event.getPathParameters().get("after")));
        return new APIGatewayProxyResponseEvent().withStatusCode(200).withBody(after.nextProbablePrime() + "\n");
    }
}
