Transform: AWS::Serverless-2016-10-31
Resources:
  Primes:
    Type: AWS::Serverless::Function
    Properties:
      PackageType: Image
      MemorySize: 512
      ImageConfig:
        EntryPoint: [java, -cp, "classes:dependency/*", com.amazonaws.services.lambda.runtime.api.client.AWSLambda]
        Command: ["Primes::handleRequest"]
      Events:
        Next:
          Type: Api
          Properties:
            Method: get
            Path: /primes/{after}
