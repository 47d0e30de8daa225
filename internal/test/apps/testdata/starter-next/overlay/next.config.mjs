// The template enables cacheComponents. With that option, the pages that OpenNext builds hang on workerd too.
export default {};
