package blob

var StoreChanges = (*Service).storeChanges
