// Values that the bundler provides (Platform.Data in platform.go).
declare module 'perigee:data/*' {
  const value: unknown;
  export default value;
}
